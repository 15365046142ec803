"""The profile of `make search`: as all tests, with more examples, and new ones in each run."""

from hypothesis import HealthCheck, settings

settings.register_profile(
    "fuzz",
    settings.get_profile("default"),
    max_examples=2_000,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)
