//! Files of real kinds and keys with arbitrary names and values. Random bytes would rarely get past the TOML
//! parser. `PROPTEST_CASES` sets the length of a run.

use std::fmt::Write as _;

use proptest::{collection::vec, prelude::*, sample::Index};
use serde_json::Value;

use super::try_file;
use crate::{
    kinds::{self, Kind},
    plan::{Options, Plan},
    report,
    state::State,
};

/// Mostly the words and separators of the file's own syntaxes.
const TEXT: &str = r"(a|b|a\.org|www|A|MX|TXT|tcp|udp|icmp|https|from|to|hosts|instance|group|port|address|mac|via|default|unlimited|true|0|1|80|443|65535|65536|18446744073709551615|10\.0\.0\.0|10\.0\.0\.1|/24|fd00::|\[::1\]|G|M|d|s|ms|\$\{var\.a\}|\$\{|[ :/,=.@*%\-]|\PC){0,7}";
const NAME: &str = r"a|b|a\.org|www A|10\.0\.0\.1:80|tcp:80 from hosts|a/80";

fn text() -> impl Strategy<Value = String> {
    prop_oneof![NAME, TEXT].prop_map(|text| Value::from(text).to_string())
}

fn value() -> impl Strategy<Value = String> {
    prop_oneof![
        8 => text(),
        1 => any::<bool>().prop_map(|flag| flag.to_string()),
        1 => prop_oneof![0..100_i64, any::<i64>()].prop_map(|number| number.to_string()),
        2 => vec(text(), 0..3).prop_map(|items| format!("[{}]", items.join(", "))),
        1 => ("text|prefix|expire|a", text()).prop_map(|(key, text)| format!("{{ {key} = {text} }}")),
    ]
}

fn table() -> impl Strategy<Value = String> {
    let child = proptest::option::weighted(0.3, (any::<Index>(), text()));
    let settings = vec((any::<Index>(), value()), 0..3);
    (any::<Index>(), text(), child, settings).prop_map(|(kind, name, child, settings)| {
        let top_level: Vec<&Kind> = kinds::top_level().collect();
        let mut kind = *kind.get(&top_level);
        let mut table = format!("[{}.{name}", kind.name);
        let children = kind.children();
        if let Some((index, name)) = child.filter(|_| !children.is_empty()) {
            kind = *index.get(&children);
            write!(table, ".{}.{name}", kind.key).unwrap();
        }
        table.push_str("]\n");
        let mut keys: Vec<_> = kind.keys().iter().map(|(_, field)| field.key).collect();
        keys.extend(kind.children().iter().map(|child| child.key));
        for (index, value) in settings.into_iter().take(keys.len()) {
            let key = keys.swap_remove(index.index(keys.len()));
            writeln!(table, "{key} = {value}").unwrap();
        }
        table
    })
}

proptest! {
    #[test]
    fn any_file_gives_a_plan_or_the_line_of_its_mistake(tables in vec(table(), 1..3)) {
        let text = format!("[var]\na = 'a'\n{}", tables.concat());
        let state = State::default();

        let outcome = try_file(&text, &[]).and_then(|file| {
            let plan = Plan::new(&file, &state, &Options::default()).map_err(|error| error.0)?;
            Ok(report::text(&plan, "", ""))
        });

        if let Err(message) = outcome {
            let line = message.strip_prefix("shop.toml:").and_then(|rest| rest.split(':').next()?.parse().ok());
            prop_assert!(line.is_some_and(|line| (4..=text.lines().count() + 1).contains(&line)), "{message}");
        }
    }
}
