"""A real OpenStack for tests: keystone, glance, placement and nova of Debian 12, and a stub for neutron.

`root` unpacks it, `configuration` sets it up, `cloud` runs it, and `api` makes a project for each test.
`inside/` runs in its root file system. `python -m tests.engines.openstack` keeps one running for many runs
of the tests, because a start takes minutes.
"""
