"""vacnet: a peer-to-peer cluster that starts queue workers and grid pilots."""

__version__ = "0.46.0"
