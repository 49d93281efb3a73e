"""Compares the values of random expressions in CEL with those of Google's implementation in C++."""

import json
import random

from cel_expr_python import cel

from api import NUMBER, TEXT, Refused, definition, fields, new, path_of, until

DATA = {"n": 7, "s": "wéb-1", "l": [3, -1, 0]}
SCHEMA = {"n": NUMBER, "s": TEXT | {"maxLength": 8}, "l": {"type": "array", "items": NUMBER, "maxItems": 3}}
# By type: literals, and forms whose operands are named by their types.
LEAVES = {
    "int": ["0", "1", "-3", "40", "9223372036854775807", "-9223372036854775808", "self.n"],
    "uint": ["0u", "5u", "18446744073709551615u"],
    "double": ["0.0", "-1.5", "2.5", "1e30"],
    "string": ["''", "'a'", "'12'", "'é😀'", "self.s"],
    "bool": ["true", "false", "has(self.n)"],
    "list": ["[1]", "[2, 2]", "self.l"],
    "duration": ["duration('0s')", "duration('-90m')", "duration('1.5s')"],
    "time": ["timestamp('2024-02-29T23:59:59Z')", "timestamp('1969-12-31T00:00:00Z')"],
}
FORMS = {
    "int": [f"<int> {sign} <int>" for sign in "+-*/%"]
    + ["-<int>", "size(<string>)", "size(<list>)", "<list>[<int>]", "int(<double>)", "int(<uint>)", "int(<string>)", "int(<time>)"]
    + ["size(string(<int>))", "size(string(<uint>))", "size(bytes(<string>))"]
    + ["<bool> ? <int> : <int>", "{'a': <int>}[<string>]", "<duration>.getMinutes()", "<time>.getDayOfYear()", "<time>.getDayOfWeek('+02:00')"],
    "uint": [f"<uint> {sign} <uint>" for sign in "+-*/%"] + ["uint(<int>)"],
    # No division: Go refuses to order NaN, and C++ does not.
    "double": [f"<double> {sign} <double>" for sign in "+-*"] + ["double(<int>)"],
    "string": ["<string> + <string>", "<bool> ? <string> : <string>"],
    "bool": [f"<{kind}> {sign} <{kind}>" for kind in ("int", "uint", "double", "string", "duration", "time") for sign in ("<", "==", ">=")]
    + ["!<bool>", "<bool> && <bool>", "<bool> || <bool>", "<int> in <list>", "<list> == <list>", "<string>.contains(<string>)"]
    + ["<string>.endsWith(<string>)", "<string>.matches('^.[é1]')", "<list>.all(x, <int> / x > 0)", "<list>.exists(x, <int> % x == 0)"]
    + ["<list>.exists_one(x, x < <int>)"],
    "list": ["<list> + <list>", "[<int>, <int>]", "<list>.map(x, x * <int>)", "<list>.filter(x, x > <int>)"],
    "duration": ["<duration> + <duration>", "<time> - <time>"],
    "time": ["<time> + <duration>", "<time> - <duration>"],
}


def expression(kind, depth):
    if depth == 0 or random.random() < 0.15:
        # A conversion of a constant that fails would be refused with the CRD.
        return "(self.n > 0 ? {0} : {0})".format(random.choice(LEAVES[kind]))
    text = random.choice(FORMS[kind])
    for operand in FORMS:
        while f"<{operand}>" in text:
            text = text.replace(f"<{operand}>", expression(operand, depth - 1), 1)
    return f"({text})"


def compare(api, seed, rounds=20, size=100):
    """Each round makes a CRD whose rules hold if the values agree. A rule must fail where the oracle has an error."""
    random.seed(seed)
    oracle = cel.NewEnv(variables={"self": cel.Type.DYN})
    for number in range(rounds):
        rules, failing = [], []
        for _ in range(size):
            text = expression(random.choice(["int", "string", "bool", "list"]), 3)
            value = oracle.compile(text).eval(data={"self": DATA})
            if value.type() == cel.Type.ERROR:
                failing.append(f"[{text}].size() == 1")
            else:
                rules.append(f"{text} == {json.dumps(value.plain_value(), ensure_ascii=False)}")
        schema = fields(**SCHEMA) | {"x-kubernetes-validations": [{"rule": rule, "message": f"<{index}>"} for index, rule in enumerate(failing + rules)]}
        crd = api.create(definition(f"round{number}.expressions.example", "Sample", schema))
        sample = new(f"{crd['spec']['group']}/v1", "Sample", "default", "a", spec=DATA)
        until("the kind", lambda: api.get(path_of(sample).removesuffix("/a")))
        try:
            api.create(sample)
            errors = ""
        except Refused as error:
            errors = str(error)
        api.delete(path_of(crd))
        different = [rule for index, rule in enumerate(failing + rules) if (f"<{index}>" in errors) != (index < len(failing))]
        assert not different, f"seed {seed}: {different}"
