"""Converts the configuration of Vac 3 or Vcycle, for sites that switch to vacnet."""
