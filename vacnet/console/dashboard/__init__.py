"""The full-screen dashboard of a space: `vacnet space` on a terminal.

`data` asks a source and keeps the answers. `rows` says what each pane lists, `listing` filters and sorts it,
`story` folds events, and `pane` draws one list. `overview` draws the first screen from `header`, `history`,
`target_lines` and `host_map`. `screen` puts it all together, `keys` lists the keys, and `app` and `orders`
carry them out. `consequences` says what an order will do, `log_popup` follows a target's output, and
`terminal` ends the process with its terminal. Only `pane`, `log_popup`, `screen`, `orders` and `app` use
textual.
"""
