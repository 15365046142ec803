"""Sets up new hosts, and upgrades the package on others."""
