"""The parts of bench_results.py.

`sections` has the commands that measure, and `runs` runs them and saves what they print. `output` reads figures from that text,
`tables` selects those of RESULTS.md, and `page` puts the tables into that file.
"""
