"""BullMQ. Its workers are the application's own programs, so no command shows anything."""

from vacnet.config.libraries.library import Library

LIBRARY = Library(title="BullMQ", usual_prefix="bull", notes_job_times=True)
