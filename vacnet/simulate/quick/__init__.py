"""Simulates weeks and months with the real decision code.

Nearly all the time of a full simulation goes into gossip that says nothing, and into decisions of hosts that
can start nothing. A quick one leaves out both.
"""
