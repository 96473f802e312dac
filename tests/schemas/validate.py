"""Validates documents against a JSON Schema, with Debian's python3-jsonschema.

Reads {"schema": …, "documents": […]} from standard input. Prints a list with the first error of each document, or null if it is valid.
"""

import json
import sys

from jsonschema import Draft202012Validator
from jsonschema.validators import validator_for


def main() -> None:
    request = json.load(sys.stdin)
    dialect = validator_for(request["schema"], default=Draft202012Validator)
    dialect.check_schema(request["schema"])
    validator = dialect(request["schema"])
    errors = (next(validator.iter_errors(document), None) for document in request["documents"])
    json.dump([None if error is None else f"{error.json_path}: {error.message}" for error in errors], sys.stdout)


if __name__ == "__main__":
    main()
