"""The soak's verdict on made-up runs."""

import random
import unittest

from soak.growth import SAMPLES_MIN, Thirds, Tolerance

TOLERANCE = Tolerance(10, 0.01)
BOUNDED = {
    "constant": lambda cycle: 100,
    "falling": lambda cycle: 900 - 5 * cycle,
    "a cache that fills": lambda cycle: 20 * min(cycle, 30),
    "a sawtooth": lambda cycle: 100 + 50 * (cycle % 5),
    "late spikes": lambda cycle: 5000 if cycle > 60 and cycle % 4 == 0 else 100,
    "a dip": lambda cycle: 0 if cycle == 45 else 100,
}


def is_level(shape, leak=0.0, seed=0):
    rng = random.Random(seed)
    return Thirds.of([shape(cycle) + leak * cycle + rng.uniform(-3, 3) for cycle in range(90)]).is_level(TOLERANCE)


class GrowthTest(unittest.TestCase):
    def test_bounded_quantities_are_level(self):
        for name, shape in BOUNDED.items():
            self.assertTrue(all(is_level(shape, seed=seed) for seed in range(50)), name)

    def test_no_shape_but_a_fall_hides_a_leak(self):
        for name in BOUNDED.keys() - {"falling"}:
            self.assertFalse(any(is_level(BOUNDED[name], 0.6, seed) for seed in range(50)), name)

    def test_a_table_that_doubles_is_growth(self):
        self.assertFalse(is_level(lambda cycle: 1 << cycle.bit_length()))

    def test_the_larger_tolerance_applies(self):
        for middle, limit in (0, 10), (100, 110), (5000, 5050):
            self.assertTrue(Thirds(middle, limit).is_level(TOLERANCE))
            self.assertFalse(Thirds(middle, limit + 1).is_level(TOLERANCE))

    def test_leftover_samples_belong_to_the_first_third(self):
        self.assertEqual(Thirds.of(range(17)), Thirds(9, 14))

    def test_a_short_run_has_no_verdict(self):
        with self.assertRaisesRegex(ValueError, "too few"):
            Thirds.of([1] * (SAMPLES_MIN - 1))


if __name__ == "__main__":
    unittest.main()
