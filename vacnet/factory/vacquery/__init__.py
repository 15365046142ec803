"""Answers the VacQuery datagrams that Vac 3's commands and monitors send."""
