"""Seeded bugs in the transactions and scripts of the Redis gateway."""

from ..bug import bug, in_gateway

GATEWAY_TRANSACTION_BUGS = (
    bug(
        "forgets a failed WATCH at the next WATCH",
        "EXEC runs only if all its keys were watched",
        in_gateway("execution.transaction_commands:_watch", "had_failed", "False"),
    ),
    bug(
        "forgets a change when its key is watched again",
        "EXEC fails after any change since the first WATCH",
        in_gateway(
            "execution.transaction_commands:_watch", "key not in session.watch_tokens", "True"
        ),
    ),
    bug(
        "runs the rest of a transaction after a refused command",
        "a refused command discards its transaction",
        in_gateway("execution.session:Session.abort", "self.in_multi", "False"),
    ),
    bug(
        "selects the database of a transaction that did not run",
        "a discarded transaction has no effect",
        in_gateway("execution.multi_exec:_Exec._run", "isinstance(reply, list)", "True"),
    ),
    bug(
        "ignores WATCH if a script writes a single string",
        "EXEC fails after a change of a watched key",
        in_gateway("scripts.commit:_send", "not watches", "True"),
    ),
    bug(
        "commits a single string of a script without its condition",
        "a script is atomic",
        in_gateway(
            "scripts.commit:_as_one_set", '{**write, "if_mod_rev": int(check["to"])}', "write"
        ),
    ),
    bug(
        "does not check the reads of a script that writes nothing",
        "a script sees one state",
        in_gateway("scripts.commit:commit_group", "read_count <= 1", "True"),
    ),
    bug(
        "lets a reconnaissance run send requests",
        "a reconnaissance run has no effect",
        in_gateway("scripts.sandbox.runs:_Group._ask", "self._reconnaissance.is_child", "False"),
    ),
    bug(
        "records the progress of a reconnaissance run",
        "only the script that exceeds a limit gets the error",
        in_gateway(
            "scripts.sandbox.runs:_Group._record_position",
            "not self._reconnaissance.is_child",
            "True",
        ),
    ),
    bug(
        "fetches what reconnaissance finds in other databases",
        "a large transaction reads only its databases",
        in_gateway(
            "scripts.sandbox.scratch.scratch:Scratch._check_fetched",
            "self._check_database(key)",
            "pass",
        ),
    ),
    bug(
        "repeats useless reconnaissance runs at the same rate",
        "wrong guesses cost at most a constant factor",
        in_gateway(
            "scripts.sandbox.reconnaissance.reconnaissance:Reconnaissance._run_ahead",
            "self._was_in_vain()",
            "False",
        ),
    ),
    bug(
        "runs a script of a job database again after any error",
        "a write is applied at most once",
        in_gateway(
            "scripts.attempts:_is_unavailable", "is_unavailable(outcome, writes=True)", "True"
        ),
    ),
    bug(
        "ignores WATCH in a large transaction with a script",
        "EXEC fails after a change of a watched key",
        in_gateway(
            "scripts.large_runs:LargeRun._attempt",
            'not (await _execute(transaction, [guard]))[0]["succeeded"]',
            "False",
        ),
    ),
    bug(
        "keeps the replies of an aborted run of a script",
        "a client gets the reply of the run that was committed",
        in_gateway("scripts.large_runs:LargeRun._attempt", "self._replies = []", "pass"),
    ),
    bug(
        "applies a script whose client left during a lock",
        "an abandoned script overwrites no later write",
        in_gateway("scripts.scheduler:_drop_abandoned", "transaction.has_waited", "False"),
    ),
    bug(
        "runs the scripts of an unconfirmed commit again",
        "a write is applied at most once",
        in_gateway("scripts.scheduler:_fail", "is_uncertain", "False"),
    ),
    bug(
        "denies a script whose commit is unanswered at the deadline",
        "UNAVAILABLE means that nothing was applied",
        in_gateway("scripts.commit:commit_group", "bool(changes.writes)", "False"),
    ),
    bug(
        "gives up the commit of a script of a job database at its deadline",
        "a command in a job database waits through an outage",
        in_gateway(
            "scripts.transactions:ScriptTransaction.time_out",
            "self.is_committing and self.context.waits_through_outage",
            "False",
        ),
    ),
    bug(
        "lists keys without a snapshot after a bulk commit",
        "KEYS never shows half of a transaction",
        in_gateway("chunking.key_listing:run", "range(ATTEMPTS_MAX)", "()"),
    ),
    bug(
        "reads the streams of a large XREAD one after the other",
        "XREAD never shows half of a transaction",
        in_gateway("chunking.key_reads:read_collections", "len(plan.operations) > 1", "False"),
    ),
)
