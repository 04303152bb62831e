"""Carries calls over iroh, within one event loop."""
