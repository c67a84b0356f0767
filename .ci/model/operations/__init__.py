"""Importing this package registers every operation."""

from model.operations import access, backups, brokers, busy, groups, mirrors, records, topics

__all__ = ["access", "backups", "brokers", "busy", "groups", "mirrors", "records", "topics"]
