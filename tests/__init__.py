"""The tests; `docs/internals/development.md#testing` describes their folders."""

import sys

# If jsonschema finds this optional package, its import takes 3 s longer in each worker. The package checks the formats
# `iri` and `iri-reference`. Only the SBOM's schema has them, and its test validates in another process.
sys.modules["rfc3987_syntax"] = None
