"""Interrupts the removal of a machine at the point after which the engine no longer lists it."""

import asyncio
from unittest.mock import patch

import pytest


async def remove_until_deleted(driver, machine_id):
    """Remove a machine as a factory does that is killed as soon as the engine has deleted the object."""
    delete = driver._delete

    async def delete_and_stop(obj):
        await delete(obj)
        raise asyncio.CancelledError

    with patch.object(driver, "_delete", delete_and_stop), pytest.raises(asyncio.CancelledError):
        await driver.remove(machine_id)
