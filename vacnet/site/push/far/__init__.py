"""What a push runs on each host, this one included.

Other hosts get these modules through ssh, whatever their release. So they import only each other, the modules
in `program.SENT`, the standard library and msgspec. Only `check.py` and `starts.py` use
the host's own release.
"""
