"""Changes the hosts of a site through the admin's own ssh: their settings, packages and key."""
