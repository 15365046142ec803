"""Watches the CernVM-FS repositories that machines need: their mounts and their servers."""
