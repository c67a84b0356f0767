"""Importing this package registers every operation."""

from model.operations import access, backups, brokers, groups, mirrors, records, topics

__all__ = ["access", "backups", "brokers", "groups", "mirrors", "records", "topics"]
