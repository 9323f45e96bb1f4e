"""The connections of the asyncio client, which many calls use at the same time."""
