"""Makes room on a full host.

`standing` says what each target has and is due. For one that is due more, `reservation` keeps room as it
comes free, and `take_back` asks machines to leave: `givers` chooses them, and `awaited` keeps their room.
`starvation` follows the targets that have jobs and no machine, and `staying_back` keeps a giver from
coming back at once. `probe_cost` says when a target's `next_probe` counts as a waiting job.
"""
