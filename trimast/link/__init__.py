"""The protocol between masters and agents: converts values to its messages, and back.

`LINK_VERSION` is its version. The `compat/` directories here, in `master/server/` and in
`agent/server/` translate the formats of earlier releases, so the cores never see them.
"""
