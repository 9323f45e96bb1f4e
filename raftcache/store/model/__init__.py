"""Commands, results and records. Their released formats must never change."""
