"""The classification of sampled stacks, and errors of py-spy."""

import sys
from pathlib import Path

import pytest

from orchestrator.errors import CheckFailed, UsageError
from orchestrator.verification.bench.profiling import KINDS, Profile, kind_of, shares

LOOP = "thread (0x1): MainThread;run (raftcache/node/loop.py:142);_turn (raftcache/node/loop.py:9)"


@pytest.mark.parametrize(
    ("frames", "kind"),
    [
        ("Poller.poll (zmq/sugar/poll.py:106)", "idle"),
        (
            "ClientSocket.receive (raftcache/transport/client_socket.py:71);recv (zmq/x.py:1)",
            "receive",
        ),
        (
            "ClientSocket._try_send (raftcache/transport/client_socket.py:99);send (zmq/x.py:1)",
            "reply",
        ),
        ("PeerSockets._send (raftcache/transport/peer_sockets.py:114)", "reply"),
        ("decode_request (raftcache/protocol/requests.py:95)", "decode"),
        ("encode_reply (raftcache/protocol/replies.py:103)", "encode"),
        ("encode_peer_frame (raftcache/protocol/peer.py:80)", "encode"),
        (
            "Raft.ready (raftcache/raft/core.py:252);rule (raftcache/raft/configuration.py:9)",
            "raft",
        ),
        ("StateMachine.apply (raftcache/store/machine.py:150)", "apply"),
        ("encode_commands (raftcache/store/model/commands.py:230)", "encode"),
        ("Storage.append (raftcache/storage/wal.py:80)", "wal"),
        ("Server.apply_and_reply (raftcache/node/server.py:204)", "other"),
    ],
)
def test_sample_is_classified_by_its_innermost_known_frame(frames: str, kind: str) -> None:
    assert kind_of(f"{LOOP};{frames}".split(";")) == kind


def test_shares_cover_only_the_loop_thread_and_sum_to_one() -> None:
    stacks = [
        f"{LOOP};Poller.poll (zmq/sugar/poll.py:106) 6",
        f"{LOOP};decode_request (raftcache/protocol/requests.py:95) 3",
        f"{LOOP};Server.apply_and_reply (raftcache/node/server.py:204) 1",
        "thread (0x2): wal;fdatasync (raftcache/storage/files.py:20) 90",
    ]
    found = shares(stacks)
    assert tuple(found) == KINDS
    assert {kind: share for kind, share in found.items() if share} == pytest.approx(
        {"idle": 0.6, "decode": 0.3, "other": 0.1}
    )


def test_without_stacks_there_are_no_shares() -> None:
    assert set(shares([]).values()) == {0.0}


def test_missing_py_spy_gives_an_install_hint(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))
    with pytest.raises(UsageError) as caught:
        Profile(1, 1.0, tmp_path / "flames.svg")
    assert caught.value.hint == "pip install py-spy"


def test_py_spy_error_message_is_passed_on(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    program = tmp_path / "py-spy"
    program.write_text("#!/bin/sh\necho 'Error: Permission Denied' >&2\nexit 1\n")
    program.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))
    profile = Profile(1, 1.0, tmp_path / "flames.svg")
    profile.begin()
    with pytest.raises(CheckFailed, match="Permission Denied"):
        profile.finish()
