//! Custom columns: `custom-columns=NAME:.metadata.name,NODE:.spec.nodeName`.

use std::str::FromStr;

use serde_json::Value;
use trireme_schema::{jsonpath::JsonPath, text::shown};

use crate::output::table::Table;

/// Headings with the paths of their cells.
#[derive(Debug, Clone, PartialEq)]
pub struct CustomColumns {
    columns: Vec<(String, JsonPath)>,
    /// Print the headings.
    headings: bool,
}

impl FromStr for CustomColumns {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let column = |part: &str| {
            let (heading, path) = part
                .split_once(':')
                .ok_or_else(|| format!("unexpected custom-columns spec: {part}, expected <header>:<json-path-expr>"))?;
            Ok((heading.to_owned(), JsonPath::path(path)?))
        };
        Ok(Self {
            columns: text.split(',').map(column).collect::<Result<_, String>>()?,
            headings: true,
        })
    }
}

impl CustomColumns {
    /// Parses a file with two lines: the headings, and below each its path.
    pub(crate) fn of_file(text: &str) -> Result<Self, String> {
        let mut lines = text.lines().filter(|line| !line.trim().is_empty());
        let mut words = || lines.next().unwrap_or_default().split_whitespace().collect::<Vec<_>>();
        let (headings, paths) = (words(), words());
        if headings.is_empty() || headings.len() != paths.len() {
            return Err("a file with columns has two lines: headings, and as many paths".to_owned());
        }
        let column = |(heading, path): (&&str, &&str)| Ok(((*heading).to_owned(), JsonPath::path(path)?));
        Ok(Self {
            columns: headings.iter().zip(&paths).map(column).collect::<Result<_, String>>()?,
            headings: true,
        })
    }

    pub fn omit_headings(&mut self) {
        self.headings = false;
    }

    /// Formats the table.
    ///
    /// # Errors
    /// Fails if a path does not match an object.
    pub fn render<'v>(&self, objects: impl IntoIterator<Item = &'v Value>) -> Result<String, String> {
        let mut table = Table::with_header(self.columns.iter().map(|(heading, _)| heading.as_str()));
        for object in objects {
            let cells = self.columns.iter().map(|(_, path)| -> Result<String, String> {
                let values = path.values(object)?;
                let texts: Vec<String> = values.into_iter().map(shown).collect();
                Ok(if texts.is_empty() {
                    "<none>".to_owned()
                } else {
                    texts.join(",")
                })
            });
            table.row(cells.collect::<Result<Vec<String>, String>>()?);
        }
        Ok(table.render(self.headings))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    /// The tables are those of `kubectl`.
    #[test]
    fn columns() {
        let object = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"},
            "spec": {"list": [1, 2], "none": null, "map": {"k": "v"}, "all": [{"n": "x"}, {"n": "y"}]}});
        let objects = [&object];
        let columns = "NAME:metadata.name,l:.spec.list,N:{.spec.none},M:.spec.map,A:.spec.all[*].n,X:.spec.x";
        let mut columns: CustomColumns = columns.parse().unwrap();
        let heading = "NAME   l       N       M          A     X\n";
        let row = "a      [1 2]   <nil>   map[k:v]   x,y   <none>\n";
        assert_eq!(columns.render(objects).unwrap(), format!("{heading}{row}"));
        columns.omit_headings();
        assert_eq!(columns.render(objects).unwrap(), row);
        let outside: CustomColumns = "A:.spec.list[9]".parse().unwrap();
        assert!(outside.render(objects).is_err());
        assert!("x".parse::<CustomColumns>().is_err());
        let file = CustomColumns::of_file("NAME  L\nmetadata.name .spec.list\n").unwrap();
        assert_eq!(file.render(objects).unwrap(), "NAME   L\na      [1 2]\n");
        assert!(CustomColumns::of_file("NAME\n").is_err());
        let nothing: CustomColumns = "B:".parse().unwrap();
        assert_eq!(nothing.render(objects).unwrap(), "B\n<none>\n");
    }
}
