"""What a push runs on each host, this one included.

Other hosts get these modules through ssh, whatever their release. So they import only each other, the modules
in `program.SENT`, the standard library and msgspec. `check.py` alone uses the host's own release.
"""
