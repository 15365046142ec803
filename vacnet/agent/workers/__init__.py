"""What this host's workers do, as far as their broker or a health check tells it."""
