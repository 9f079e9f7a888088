#!/bin/bash
# Runs the Python script named by CASE, with boto3 and the harness of the other object scenarios.
scripts=$(dirname "$0")
export PYTHONPATH=$scripts/../objects/applications
exec venv/bin/python -B "$scripts/$CASE.py"
