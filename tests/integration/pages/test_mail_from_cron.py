"""The cron job of monitoring.md prints something, which cron would mail, only while there is trouble."""

from dataclasses import replace

import pytest

from tests.integration.pages.blocks import ROOT, Block, blocks_of

pytestmark = pytest.mark.medium

START = """
vacnet config init --space vac.example.org
systemctl enable --now vacnet
"""
FIELDS_BEFORE_COMMAND = 6


def test_there_is_a_mail_only_for_a_drained_or_stopped_factory(make_site):
    table = next(blocks_of(ROOT / "docs/operating/monitoring.md"))
    command = table.text.splitlines()[-1].split(maxsplit=FIELDS_BEFORE_COMMAND)[-1]
    assert "%" not in command, "cron would end the command there"
    # The free space on this computer's disk is no part of the test.
    job = Block(command.replace("--space", "--space --level disk-free=ok"))
    site = make_site()
    site.do(Block(START))
    site.do(replace(job, until=r"\A\Z"))
    site.do(Block("vacnet drain --reason test"))
    site.do(replace(job, until="WARNING"))
    site.do(Block("systemctl disable --now vacnet"))
    assert "CRITICAL" in site.do(job)
