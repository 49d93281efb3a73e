//! Functions for lists.

use std::cmp::Ordering;

use crate::library::Definition;
use crate::value::{EvaluationError, List, Outcome, Value, compare, equal};
use crate::work::{ITEM_BYTES, Work};

/// Signatures for lists of each type that has an order.
macro_rules! comparable {
    ($before:literal, $after:literal, $result:tt) => {
        comparable!(@ $before, $after, $result, "int", "uint", "double", "bool", "duration", "timestamp", "string", "bytes")
    };
    (@ $before:literal, $after:literal, "item", $($name:literal),*) => {
        &[$(concat!($before, $name, $after, $name, " list(", $name, ").() ", $name)),*]
    };
    (@ $before:literal, $after:literal, "list", $($name:literal),*) => {
        &[$(concat!($before, $name, $after, " list(", $name, ").() list(", $name, ")")),*]
    };
    (@ $before:literal, $after:literal, "keys", $($name:literal),*) => {
        &[$(concat!($before, $name, $after, " list(T).(list(", $name, ")) list(T)")),*]
    };
    (@ $before:literal, $after:literal, "bool", $($name:literal),*) => {
        &[$(concat!($before, $name, $after, " list(", $name, ").() bool")),*]
    };
}

pub(super) const FUNCTIONS: &[Definition] = &[
    Definition("isSorted", is_sorted, comparable!("list_", "_is_sorted_bool", "bool")),
    Definition(
        "sum",
        sum,
        &[
            "list_int_sum_int list(int).() int",
            "list_uint_sum_uint list(uint).() uint",
            "list_double_sum_double list(double).() double",
            "list_duration_sum_duration list(duration).() duration",
        ],
    ),
    Definition(
        "min",
        |arguments, _| extreme(arguments, "min", Ordering::Greater),
        comparable!("list_", "_min_", "item"),
    ),
    Definition(
        "max",
        |arguments, _| extreme(arguments, "max", Ordering::Less),
        comparable!("list_", "_max_", "item"),
    ),
    Definition("slice", slice, &["list_slice list(T).(int, int) list(T)"]),
    Definition(
        "flatten",
        flatten,
        &[
            "list_flatten list(list(T)).() list(T)",
            "list_flatten_int list(dyn).(int) list(dyn)",
        ],
    ),
    Definition("sort", sort, comparable!("list_", "_sort", "list")),
    Definition(
        "@sortByAssociatedKeys",
        sort,
        comparable!("list_", "_sortByAssociatedKeys", "keys"),
    ),
    Definition("lists.range", range, &["lists_range (int) list(int)"]),
    Definition("reverse", reverse, &["list_reverse list(T).() list(T)"]),
    Definition("distinct", distinct, &["list_distinct list(T).() list(T)"]),
    Definition(
        "first",
        |arguments, _| end(arguments, |_| 0),
        &["list_first list(V).() optional(V)"],
    ),
    Definition(
        "last",
        |arguments, _| end(arguments, |length| length.saturating_sub(1)),
        &["list_last list(V).() optional(V)"],
    ),
];

/// Returns the list that is the first argument.
fn list<'v, 'a>(arguments: &'v [Value<'a>]) -> Result<&'v List<'a>, EvaluationError> {
    match arguments.first() {
        Some(Value::List(list)) => Ok(list),
        _ => Err(EvaluationError::no_such_overload()),
    }
}

/// Returns all items of a list.
fn items<'a>(list: &List<'a>, work: &Work) -> Result<Vec<Value<'a>>, EvaluationError> {
    work.spend(list.len() as u64)?;
    list.iter().collect()
}

/// Returns true if a list has an item.
pub(super) fn contains<'a>(list: &List<'a>, item: &Value<'a>, work: &Work) -> Result<bool, EvaluationError> {
    for other in list.iter() {
        if equal(item, &other?, work)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the first or last index of an item, or -1.
pub(super) fn position<'a>(list: &List<'a>, item: &Value<'a>, is_last: bool, work: &Work) -> Outcome<'a> {
    let mut found = -1;
    for (index, other) in (0..).zip(list.iter()) {
        if equal(&other?, item, work)? {
            found = index;
            if !is_last {
                break;
            }
        }
    }
    Ok(Value::Int(found))
}

fn is_sorted<'a>(arguments: &[Value<'a>], work: &Work) -> Outcome<'a> {
    let items = items(list(arguments)?, work)?;
    for pair in items.windows(2) {
        if compare(&pair[0], &pair[1])?.is_gt() {
            return Ok(Value::Bool(false));
        }
    }
    Ok(Value::Bool(true))
}

/// Adds all items to the second argument: zero of the right type, which the planner adds.
fn sum<'a>(arguments: &[Value<'a>], work: &Work) -> Outcome<'a> {
    let mut sum = arguments.get(1).cloned();
    for item in list(arguments)?.iter() {
        let item = item?;
        sum = Some(match sum {
            Some(sum) => super::operators::add(&[sum, item], work)?,
            None => item,
        });
    }
    Ok(sum.unwrap_or(Value::Int(0)))
}

/// Returns the smallest or largest item. An item replaces the previous one if that compares as `worse`.
fn extreme<'a>(arguments: &[Value<'a>], name: &str, worse: Ordering) -> Outcome<'a> {
    let mut best: Option<Value<'a>> = None;
    for item in list(arguments)?.iter() {
        let item = item?;
        let is_better = match &best {
            Some(best) => compare(best, &item)? == worse,
            None => true,
        };
        if is_better {
            best = Some(item);
        }
    }
    best.ok_or_else(|| EvaluationError::failed(format!("{name} called on empty list")))
}

fn slice<'a>(arguments: &[Value<'a>], work: &Work) -> Outcome<'a> {
    let (list, [_, Value::Int(start), Value::Int(end)]) = (list(arguments)?, arguments) else {
        return Err(EvaluationError::no_such_overload());
    };
    let error = |reason: String| EvaluationError::failed(format!("cannot slice({start}, {end}), {reason}"));
    let (Ok(first), Ok(last)) = (usize::try_from(*start), usize::try_from(*end)) else {
        return Err(error("negative indexes not supported".to_owned()));
    };
    if first > last {
        return Err(error("start index must be less than or equal to end index".to_owned()));
    }
    if last > list.len() {
        return Err(error(format!("list is length {}", list.len())));
    }
    work.spend((last - first) as u64)?;
    let items = (first..last)
        .filter_map(|index| list.get(index))
        .collect::<Result<_, _>>()?;
    Ok(Value::list(items))
}

fn flatten<'a>(arguments: &[Value<'a>], work: &Work) -> Outcome<'a> {
    let depth = match arguments.get(1) {
        None => 1,
        Some(Value::Int(depth)) => {
            u64::try_from(*depth).map_err(|_| EvaluationError::failed("level must be non-negative"))?
        }
        Some(_) => return Err(EvaluationError::no_such_overload()),
    };
    // Lists that are open, each with the number of levels that may still be flattened below it.
    let mut open = vec![(items(list(arguments)?, work)?.into_iter(), depth)];
    let mut flat = Vec::new();
    while let Some((items_left, depth)) = open.last_mut() {
        let depth = *depth;
        match items_left.next() {
            None => {
                open.pop();
            }
            Some(Value::List(inner)) if depth > 0 => open.push((items(&inner, work)?.into_iter(), depth - 1)),
            Some(item) => {
                work.create(ITEM_BYTES)?;
                flat.push(item);
            }
        }
    }
    Ok(Value::list(flat))
}

/// Sorts a list by its items, or by the keys in a second list of the same length.
fn sort<'a>(arguments: &[Value<'a>], work: &Work) -> Outcome<'a> {
    let sorted = items(list(arguments)?, work)?;
    let keys = match arguments.get(1) {
        Some(Value::List(keys)) => items(keys, work)?,
        Some(_) => return Err(EvaluationError::no_such_overload()),
        None => sorted.clone(),
    };
    if keys.len() != sorted.len() {
        let message = format!(
            "@sortByAssociatedKeys() expected a list of the same size as the associated keys list, but got {} and {} \
             elements respectively",
            sorted.len(),
            keys.len()
        );
        return Err(EvaluationError::Failed(message));
    }
    let type_name = keys.first().map(Value::type_name);
    if keys.iter().any(|key| Some(key.type_name()) != type_name) {
        return Err(EvaluationError::failed("list elements must have the same type"));
    }
    if keys
        .first()
        .is_some_and(|key| compare(key, key).is_err_and(|error| error.is_no_such_overload()))
    {
        return Err(EvaluationError::failed("list elements must be comparable"));
    }
    let mut pairs: Vec<(Value<'a>, Value<'a>)> = keys.into_iter().zip(sorted).collect();
    // NaN comes last. `sort_by` panics unless the order is total.
    let is_unordered = |key: &Value<'a>| compare(key, key).is_err();
    pairs.sort_by(|(one, _), (other, _)| {
        compare(one, other).unwrap_or_else(|_| is_unordered(one).cmp(&is_unordered(other)))
    });
    Ok(Value::list(pairs.into_iter().map(|(_, item)| item).collect()))
}

fn range<'a>(arguments: &[Value<'a>], work: &Work) -> Outcome<'a> {
    let [Value::Int(end)] = arguments else {
        return Err(EvaluationError::no_such_overload());
    };
    // The items need much memory, and the price is known only afterwards.
    work.create(u64::try_from(*end).unwrap_or(0).saturating_mul(ITEM_BYTES))?;
    Ok(Value::list((0..*end).map(Value::Int).collect()))
}

fn reverse<'a>(arguments: &[Value<'a>], work: &Work) -> Outcome<'a> {
    let mut items = items(list(arguments)?, work)?;
    items.reverse();
    Ok(Value::list(items))
}

fn distinct<'a>(arguments: &[Value<'a>], work: &Work) -> Outcome<'a> {
    let mut unique: Vec<Value<'a>> = Vec::new();
    for item in items(list(arguments)?, work)? {
        let mut is_new = true;
        for other in &unique {
            if equal(&item, other, work)? {
                is_new = false;
                break;
            }
        }
        if is_new {
            unique.push(item);
        }
    }
    Ok(Value::list(unique))
}

/// Returns the item at an end of the list, if it has one.
fn end<'a>(arguments: &[Value<'a>], index: fn(usize) -> usize) -> Outcome<'a> {
    let list = list(arguments)?;
    Ok(Value::optional(list.get(index(list.len())).transpose()?))
}
