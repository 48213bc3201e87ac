"""The job contract as pure functions, without a clock or I/O.

The modules repeat those of recipes/src/job/rules, which is the reference. The tests replay sdk/jobs-v1.json.
"""
