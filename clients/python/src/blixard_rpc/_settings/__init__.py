"""The arguments of a channel, parsed and validated."""
