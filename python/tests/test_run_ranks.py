import os
import subprocess
import sys
from pathlib import Path

import pytest

import outlive

pytest.importorskip("torch")

import outlive.torch

RANKS = Path(__file__).parent / "run_ranks.py"


@pytest.fixture
def play(server, session, name, tmp_path):
    def play(scenario):
        environment = {**os.environ, "OUTLIVE_CONTEXT": str(server.context), "OMP_NUM_THREADS": "1"}
        subprocess.run(
            [sys.executable, RANKS, scenario, name, tmp_path], env=environment, check=True
        )

    yield play
    for region in session.regions():
        if region.name.startswith(name) and "+" not in region.name:
            outlive.torch.delete(region.name, session=session)
    assert not [region for region in session.regions() if region.name.startswith(name)]


@pytest.mark.parametrize("wrapper", ["ddp", "fsdp", "zero"])
def test_ranks_that_are_killed_end_like_ones_that_were_not(play, wrapper):
    play(wrapper)


def test_no_rank_waits_for_one_that_fails_and_other_ranks_are_refused(play):
    play("faults")


def test_a_rank_that_was_a_save_ahead_has_a_slot_for_the_next(play):
    play("ahead")


def test_ranks_agree_on_the_steps_that_are_due_without_waiting_for_each_other(play):
    play("paced")


def test_the_ranks_of_a_sharded_model_publish_its_whole_weights(play):
    play("published")


def test_a_run_of_some_ranks_leaves_later_groups_able_to_meet(play):
    play("changed_groups")


def test_composable_ddp_and_a_wrapped_optimizer_are_recognised(play):
    play("composed")


def test_a_sharded_model_within_another_part_resumes(play):
    play("wrapped")


def test_rank_0_of_a_ddp_job_saves_alone_and_a_late_rank_is_told(play):
    play("alone")


def test_ranks_join_a_run_that_rank_0_has_begun_and_each_resumes_its_own_state(play):
    play("latecomers")


def test_no_rank_joins_a_run_that_was_trained_without_it_or_has_other_options(play):
    play("misfits")


def test_the_ranks_of_a_checkpoint_share_a_small_unit(play):
    play("short_room")
