import pytest

pytest.importorskip("transformers")
pytest.importorskip("accelerate")
pytest.register_assert_rewrite("trainer.support")
