"""The list of bad days: what is decorated with `scenario` is one, under its function's name."""

import collections

Scenario = collections.namedtuple("Scenario", "name fault brokers network prepare settings beside patient bank stock")
CATALOGUE = {}


def scenario(brokers=(1, 3), network=False, prepare=lambda day: None, settings=None, beside=0, patient=False, bank=False, stock=False):
    """`network`: needs namespaces. `prepare`: before the brokers' first start. `beside`: so many brokers more than replicas. `patient`:
    no record times out while nobody leads. `bank`: money moves in transactions meanwhile. `stock`: clients keep librdkafka's
    default timeouts."""
    def add(fault):
        name = fault.__name__.replace("_", "-")
        CATALOGUE[name] = Scenario(name, fault, brokers, network, prepare, settings, beside, patient, bank, stock)
        return fault
    return add


def with_bank(*names):
    """The same days again, while money moves in transactions."""
    for name in names:
        CATALOGUE[f"bank-{name}"] = CATALOGUE[name]._replace(name=f"bank-{name}", bank=True)


def also_with_two_replicas(*names):
    """These scenarios also run on two brokers and a witness."""
    for name in names:
        CATALOGUE[name] = CATALOGUE[name]._replace(brokers=tuple(sorted({2, *CATALOGUE[name].brokers})))
