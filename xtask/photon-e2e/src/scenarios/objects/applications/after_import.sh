#!/bin/bash
# Runs the Python script of this name with boto3.
exec venv/bin/python -B "$(dirname "$0")/after_import.py"
