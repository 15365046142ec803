"""`make demo`: a space of factories on this host renders a picture.

It uses vacnet as a site would: it serves a Vacuum Pipe and a queue of work over HTTP, starts factories,
queries them over their control sockets, and reads their records at the end.
"""
