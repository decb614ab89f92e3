//! CLDR's date patterns, such as `d. MMMM y 'um' HH:mm`.

/// The kinds of fields, from the most to the least significant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Era,
    Year,
    Month,
    Weekday,
    Day,
    DayPeriod,
    Hour,
    Minute,
    Second,
    Fraction,
    Zone,
}

/// For each kind: the letters of its fields, and its name in `formatToParts`.
pub(super) const KINDS: [(Kind, &str, &str); 11] = [
    (Kind::Era, "G", "era"),
    (Kind::Year, "yY", "year"),
    (Kind::Month, "ML", "month"),
    (Kind::Weekday, "Ece", "weekday"),
    (Kind::Day, "d", "day"),
    (Kind::DayPeriod, "abB", "dayPeriod"),
    (Kind::Hour, "HhKk", "hour"),
    (Kind::Minute, "m", "minute"),
    (Kind::Second, "s", "second"),
    (Kind::Fraction, "S", "fractionalSecond"),
    (Kind::Zone, "zvO", "timeZoneName"),
];

/// A repeated letter, such as `MMM`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Field {
    pub(super) kind: Kind,
    pub(super) letter: char,
    pub(super) length: usize,
}

impl Field {
    pub(super) fn is_numeric(self) -> bool {
        match self.kind {
            Kind::Era | Kind::DayPeriod | Kind::Zone | Kind::Weekday => false,
            Kind::Month => self.length < 3,
            _ => true,
        }
    }
}

#[derive(Debug, Clone)]
pub(super) enum Item {
    Field(Field),
    Literal(char),
    /// `{0}` or `{1}` in a pattern that joins two others.
    Argument(usize),
}

#[derive(Debug, Clone, Default)]
pub(super) struct Pattern(pub(super) Vec<Item>);

impl Pattern {
    pub(super) fn parse(text: &str) -> Pattern {
        let mut items = Vec::new();
        let mut chars = text.chars().peekable();
        let mut is_quoted = false;
        while let Some(c) = chars.next() {
            let kind = KINDS.iter().find(|(_, letters, _)| !is_quoted && letters.contains(c));
            match (c, kind) {
                ('\'', _) if chars.next_if_eq(&'\'').is_some() => items.push(Item::Literal(c)),
                ('\'', _) => is_quoted = !is_quoted,
                ('{', _) => {
                    items.push(Item::Argument(usize::from(chars.next() == Some('1'))));
                    chars.next();
                }
                (_, Some(&(kind, ..))) => {
                    let length = 1 + std::iter::from_fn(|| chars.next_if_eq(&c)).count();
                    items.push(Item::Field(Field { kind, letter: c, length }));
                }
                (_, None) => items.push(Item::Literal(c)),
            }
        }
        Pattern(items)
    }

    /// Replaces `{0}` and `{1}` in `glue`.
    pub(super) fn join(glue: &str, arguments: [&Pattern; 2]) -> Pattern {
        let expand = |item| match item {
            Item::Argument(index) => arguments[index].0.clone(),
            item => vec![item],
        };
        Pattern(Pattern::parse(glue).0.into_iter().flat_map(expand).collect())
    }

    pub(super) fn fields(&self) -> impl Iterator<Item = Field> {
        self.0.iter().filter_map(|item| if let Item::Field(field) = item { Some(*field) } else { None })
    }

    pub(super) fn field(&self, kind: Kind) -> Option<Field> {
        self.fields().find(|field| field.kind == kind)
    }

    pub(super) fn map_fields(&self, change: impl Fn(Field) -> Field) -> Pattern {
        let change = |item: &Item| match item {
            Item::Field(field) => Item::Field(change(*field)),
            other => other.clone(),
        };
        Pattern(self.0.iter().map(change).collect())
    }
}
