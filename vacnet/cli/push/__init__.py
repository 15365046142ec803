"""`vacnet config push`: its options, questions and report. `vacnet.site.push` does the work."""
