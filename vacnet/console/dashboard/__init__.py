"""The full-screen dashboard of a space: `vacnet space` on a terminal.

`data` asks a source and keeps the answers. `rows` says what each pane lists, `listing` filters and sorts it,
`pane` draws one list, and `screen` draws the whole screen. `keys` lists the keys, and `app` carries
them out. Only `pane`, `screen` and `app` use textual.
"""
