"""Tests `publish_crates.py` with a cargo whose registry takes one crate at a time."""

import json

import publish_crates
import pytest

CARGO = """#!/bin/sh
cd "$PATH"
case $1 in
metadata) echo "$METADATA" ;;
info) test -e "$3" ;;
publish)
    echo "${4#*=}" >>uploads
    : >"${4#*=}@1"
    [ $# = 4 ] || { echo "error (status $STATUS)" >&2; exit 101; } ;;
esac
"""


@pytest.mark.parametrize(("status", "results"), [("429", [0, 0]), ("403", [101, 0, 0])])
def test_each_public_crate_is_uploaded_once(tmp_path, monkeypatch, status, results):
    (tmp_path / "cargo").write_text(CARGO)
    (tmp_path / "cargo").chmod(0o755)
    crates = [{"name": it, "version": "1", "publish": [] if it == "b" else None} for it in "abc"]
    monkeypatch.setenv("METADATA", json.dumps({"packages": crates}))
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("STATUS", status)
    monkeypatch.setattr(publish_crates, "PAUSE_SECONDS", 0)
    assert [publish_crates.publish([]) for _ in results] == results
    assert (tmp_path / "uploads").read_text().split() == ["a", "c"]
