"""Sessions that change Vue files: locks, and uses that the other side broke."""

import pytest
from tests.code.sessions.shop import list_conflicts, merge, start
from tests.repositories import Repository

from cortex.code.locks.jobs import TakeLock
from cortex.errors import LockConflict

PAY = """<script setup>
import { price } from './money'

function old() {}

function pay() {}
</script>

<template>
  <a @click="pay" />
</template>
"""
FILES = {"Pay.vue": PAY, "money.ts": "export function price(net: number) {}\n"}


def test_a_lock_on_a_component_covers_its_functions(shop: Repository) -> None:
    task = start(shop.write(FILES))
    shop.ask(TakeLock(target="Pay.vue:pay"))

    with pytest.raises(LockConflict):
        task.ask(TakeLock(target="Pay.vue:Pay"))


def test_a_new_handler_conflicts_with_the_removal_of_its_function(shop: Repository) -> None:
    start(shop.write(FILES)).write({"Pay.vue": PAY.replace('"pay"', '"old"')})
    shop.write({"Pay.vue": PAY.replace("function old() {}\n", "")})

    assert list_conflicts(merge(shop)) == [("Pay.vue", "reference")]


def test_a_new_call_conflicts_with_a_signature_that_it_does_not_fit(shop: Repository) -> None:
    start(shop.write(FILES)).write(
        {
            "Pay.vue": PAY.replace("pay() {}", "pay() { price(1) }"),
            "Sum.vue": PAY.replace('@click="pay"', ':title="price(1)"'),
            "Fits.vue": PAY.replace('@click="pay"', ':title="price(1, 2)"'),
        }
    )
    shop.write({"money.ts": "export function price(net: number, tax: number) {}\n"})

    assert sorted(list_conflicts(merge(shop))) == [("Pay.vue", "reference"), ("Sum.vue", "reference")]
