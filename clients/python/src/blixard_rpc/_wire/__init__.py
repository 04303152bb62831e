"""The wire format of PROTOCOL.md, without I/O."""
