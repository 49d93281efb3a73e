//! Fuzzing of expressions in CEL: parser, type checker and evaluation.

use serde_json::json;
use trireme_cel::{Bindings, Budget, Declarations, Program, Type, Value};

/// Words of the language and its libraries.
pub(super) const WORDS: &[&str] = &[
    "self.",
    ".?",
    " ? 1 : 2",
    " && ",
    " in ",
    " % 0",
    " * -1",
    "9223372036854775807",
    "18446744073709551615u",
    "1e308",
    "b'\\xff'",
    "'\\U0001F600'",
    "null",
    "dyn(",
    "int(",
    "string(",
    ".all(x, ",
    ".map(x, [x, x])",
    ".substring(1, 2)",
    ".charAt(",
    ".orValue(0)",
    "[0]",
];

/// Compiles and evaluates an expression. Accepts one that has a value.
pub(super) fn evaluate(input: &[u8]) -> bool {
    let declarations = Declarations::new().with("self", Type::Dyn);
    let Ok(program) = Program::compile(&String::from_utf8_lossy(input), &declarations) else {
        return false;
    };
    let data = json!({"name": "wéb-1", "size": 3, "ports": [80, 443], "labels": {"app": "web"}});
    let mut bindings = Bindings::new();
    bindings.bind("self", Value::from_data(&data));
    program.evaluate(&bindings, &mut Budget::for_object()).is_ok()
}

/// Returns expressions that use each library.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let seeds = [
        "has(self.name) && self.size * 2 - 1 < 10 ? self.ports[0] / 7 : -self.size",
        "self.ports.filter(p, p > 80).map(p, {'p': p}).exists_one(m, m.p in [443])",
        "self.labels.all(k, v, k != v) && self.?other.orValue([1, 2]).size() == 2",
        "self.name.substring(1, 3).upperAscii().split('B', 2).join('-').indexOf('-', 1)",
        "'%s %d %.2f %x'.format([self.name, 12, 1.5, 'ab']).replace('1', '', 1).charAt(2)",
        "self.name.matches('^w.*[0-9]$') && self.name.find('[a-z]+') != ''",
        "timestamp('2030-01-01T00:00:00Z') + duration('1h30m') > timestamp(0)",
        "timestamp('2030-01-01T00:00:00Z').getHours('+02:00') + duration('90s').getSeconds()",
        "quantity('1.5Gi').add(quantity('200m')).sub(3).isGreaterThan(quantity('1e3'))",
        "cidr('10.0.0.0/8').containsIP(ip('10.1.2.3')) && url('https://a:1/b?c=d').getPort() == '1'",
        "semver('1.2.3-rc.1').isLessThan(semver('1.10.0')) && sets.contains([1, 2], [1])",
        "[3, 1, 2].sum() + [1, 2].max() + int(2.5) + int(uint('7')) + size(b'ab')",
    ];
    seeds.map(|seed| seed.as_bytes().to_vec()).into()
}
