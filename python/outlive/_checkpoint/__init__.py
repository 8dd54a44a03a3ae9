"""Checkpoints that a framework loads and saves in separate calls: `dcp` and Lightning."""
