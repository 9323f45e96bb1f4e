"""The format of snapshots: fixed bytes for each version."""

from collections.abc import Callable

import pytest

from raftcache.store.machine import StateMachine

from .snapshots import assert_same, restored, slices_of, small, tied, timed

GOLDEN = [
    "97000103050002cf3c0ddcde21ddd6b4",
    "97020191c4016191c40133910391019102",
    "930102c4d0" + "34" * 208,
    "97020391c4016391c45c" + "34" * 92 + "910591059101",
    "97030495c40161c40162c40161c40162c40163" + "95c400c400c40131c40132c400"
    + "950000010200" * 2 + "950000010100",
    "9304059400cf8a63330aad4dd98dcf8a63330aad4dd98dcf3c0ddcde21ddd6b4",
    "930506ce374190ef",
]  # fmt: skip


GOLDEN_2 = [
    "97000203050003cf38c9f6acd2f8003b",
    "9406011502",
    "98070292c40161c4016392c40131c4013392010492010492010192ce0001388e00",
    "930103c4d0" + "34" * 208,
    "98070491c4016491c45c" + "34" * 92 + "91059105910191ce00011185",
    "97030595c40161c40162c40162c40163c4016495c400c400c40132c400c400"
    + "950000020000" * 2 + "950000010000",
    "9304069400cf06be83ee9e7317dbcf0157329daac0c315cf38c9f6acd2f8003b",
    "930507ce181f8943",
]  # fmt: skip


GOLDEN_3 = [
    "97000304070105cfcec46e9cc2869b45",
    "9406011c03",
    "97020291c4016391c40131910391039101",
    "930103c4c0" + "33" * 192,
    "9a080491c4016491c46c" + "33" * 108 + "91049104910191ce0001118591ce000111709100",
    "98070593c40165c40166c4047061737493c400c400c40093050701930507019301010193ce000138950000",
    "99090693c40161c40162c4016193c400c400c401319300000293000002930000019302030393010102",
    "99090793c40163c40164c4016593c400c400c4009300000093000000930000009303040593010101",
    "99090892c40162c4016692c40132c400920300920300920100920607920401",
    "9304099500cf250c96bc64afb02dcfc06568cfd8c7c8a1cfb95db5372fd50e78cfcec46e9cc2869b45",
    "93050ace3c84b010",
]  # fmt: skip


def test_version_1_snapshot_matches_golden_bytes() -> None:
    slices = slices_of(small(), 256)

    assert [data.hex() for data in slices] == GOLDEN
    assert_same(restored(map(bytes.fromhex, GOLDEN)), small())


def test_version_2_snapshot_matches_golden_bytes() -> None:
    slices = slices_of(timed(), 256)

    assert [data.hex() for data in slices] == GOLDEN_2
    assert_same(restored(map(bytes.fromhex, GOLDEN_2)), timed())


def test_version_3_snapshot_matches_golden_bytes() -> None:
    slices = slices_of(tied(), 256)

    assert [data.hex() for data in slices] == GOLDEN_3
    assert_same(restored(map(bytes.fromhex, GOLDEN_3)), tied())


@pytest.mark.parametrize("machine_of_version", [small, timed, tied])
def test_snapshot_uses_the_oldest_format_that_holds_the_state(
    machine_of_version: Callable[[], StateMachine],
) -> None:
    run = machine_of_version().begin_snapshot()

    assert run.contents_version == {small: 1, timed: 2, tied: 3}[machine_of_version]
