//! Lets small parsers share a target. The first byte of an input selects the parser, which gets the rest.

/// One member of a group. The fields are as in [`Target`](crate::Target).
pub(crate) struct Parser {
    pub(crate) check: fn(&[u8]) -> bool,
    pub(crate) seeds: fn() -> Vec<Vec<u8>>,
}

pub(crate) fn check(parsers: &[Parser], input: &[u8]) -> bool {
    let Some((selector, rest)) = input.split_first() else { return false };
    parsers.get(usize::from(*selector)).is_some_and(|parser| (parser.check)(rest))
}

pub(crate) fn seeds(parsers: &[Parser]) -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (index, parser) in parsers.iter().enumerate() {
        for mut seed in (parser.seeds)() {
            seed.insert(0, u8::try_from(index).unwrap());
            seeds.push(seed);
        }
    }
    seeds
}

pub(crate) fn text_seeds(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}
