"""The rules for long-running workers: those of a target with `idle_seconds`.

    answers of the queue -> `load` (the need) -> `plan` (how many start and leave) -> `leaving` (which ones)

`demand` connects them to the scheduler, and `exits` judges workers that exit by themselves. `idle` counts the
workers that could give way to other targets, `minimum` chooses those that never do, and `silent` gives up
those of lost hosts. During a rollout, `own_rollout` has this host's part of the sums, `replacing` adds them
up, and `vacating` finds room. `phase` and `trials` have the tables of states. Idle spare machines of other
targets are replaced by the same plan.

Their built-in options are in `config/long_running.py`, and their warnings in `view/long_running.py`.
"""
