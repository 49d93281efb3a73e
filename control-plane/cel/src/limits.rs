//! Limits of expressions, each with its unit. Those of cost are Kubernetes' own.

/// Maximum cost of one evaluation, in cost units.
pub const CALL_COST: u64 = 1_000_000;
/// Maximum cost of all evaluations for one object or one binding, in cost units.
pub const OBJECT_COST: u64 = 10_000_000;
/// Maximum cost of the match conditions of one webhook or policy, in cost units.
pub const MATCH_CONDITIONS_COST: u64 = 2_500_000;
/// Maximum cost of the selectors of one request for one device, in cost units. The scheduler pays it for every device.
pub const DEVICE_COST: u64 = 2_000;
/// Maximum estimated cost of one rule of a custom resource definition, in cost units.
pub const RULE_ESTIMATE: u64 = 10_000_000;
/// Maximum estimated cost of all rules of a custom resource definition, in cost units.
pub const SCHEMA_ESTIMATE: u64 = 100_000_000;
/// Maximum bytes of a message that an expression returns.
pub const MESSAGE_BYTES: usize = 5 << 10;
/// Maximum bytes of a request. Estimates assume lists and texts without a limit to fill a request.
pub const REQUEST_BYTES: u64 = 3 << 20;

/// Maximum characters of an expression.
pub const EXPRESSION_CHARACTERS: usize = 100_000;
/// Maximum nesting depth of an expression: parentheses, arguments and elements.
pub const EXPRESSION_NESTING: u32 = 250;
/// Maximum height of a syntax tree after the expansion of macros.
pub const TREE_HEIGHT: u32 = 500;
/// Maximum number of nodes of a syntax tree after the expansion of macros. `optMap` doubles its target.
pub const TREE_NODES: u32 = 200_000;

/// Maximum steps of the type checker for one expression. Types can grow much faster than the expression.
pub const TYPE_STEPS: u32 = 20_000_000;
/// The same for an expression that any user can write.
pub const UNTRUSTED_TYPE_STEPS: u32 = 50_000;
/// Maximum bytes of all compiled regular expressions of such an expression. Each gets an equal part.
pub const UNTRUSTED_REGEX_BYTES: usize = 512 << 10;

/// Maximum bytes of a compiled regular expression.
pub const REGEX_BYTES: usize = 16 << 20;
/// Maximum bytes of a compiled regular expression whose pattern is known only during evaluation.
pub const DYNAMIC_REGEX_BYTES: usize = 256 << 10;
/// Maximum number of such regular expressions that one evaluation compiles.
pub const DYNAMIC_REGEXES: u32 = 1_000;
/// Maximum work of the evaluations of one budget: bytes and values that functions and comparisons visit. Kubernetes' prices
/// do not cover all of it, for example the size of a text.
pub const EVALUATION_WORK: u64 = 1 << 30;
/// The same for the selectors of one request for one device.
pub const DEVICE_WORK: u64 = 100_000;
/// Maximum number of items of lists and maps that an error shows of one value. Shared items can make a cheap value huge.
pub const SHOWN_ITEMS: usize = 32;
