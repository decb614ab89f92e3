//! Finds a locale's pattern for a set of fields, which CLDR calls a skeleton.
//!
//! This is "Matching Skeletons" of UTS 35. Where that leaves a choice, such as the distance between two
//! fields, it follows ICU4C's `DateTimePatternGenerator`, which Node.js and browsers use.

use std::cmp::Reverse;

use super::pattern::{Field, Item, KINDS, Kind, Pattern};
use crate::Error;
use crate::patterns::Patterns;

pub(super) const STYLES: [&str; 4] = ["full", "long", "medium", "short"];
const EXTRA_FIELD_DISTANCE: u32 = 0x10000;
const MISSING_FIELD_DISTANCE: u32 = 0x1000;

/// A set of kinds, with one bit for each.
type KindSet = u16;
const DATE_KINDS: KindSet = bit(Kind::DayPeriod) - 1;

const fn bit(kind: Kind) -> KindSet {
    1 << kind as u16
}

/// The field of each kind.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Skeleton([Option<Field>; KINDS.len()]);

impl Skeleton {
    fn new(fields: impl Iterator<Item = Field>) -> Skeleton {
        let mut slots = [None; KINDS.len()];
        fields.for_each(|field| slots[field.kind as usize] = Some(field));
        if slots[Kind::Minute as usize].is_some() && slots[Kind::Fraction as usize].is_some() {
            slots[Kind::Second as usize].get_or_insert(Field { kind: Kind::Second, letter: 's', length: 1 });
        }
        let hour = slots[Kind::Hour as usize].map(|hour| hour.letter);
        let period = &mut slots[Kind::DayPeriod as usize];
        match hour {
            Some('h' | 'K') => {
                *period = period.or(Some(Field { kind: Kind::DayPeriod, letter: 'a', length: 1 }))
            }
            Some(_) => *period = None,
            None => {}
        }
        Skeleton(slots)
    }

    fn get(&self, kind: Kind) -> Option<Field> {
        self.0[kind as usize]
    }

    /// Whether the skeletons differ only in the padding of numbers.
    fn has_same_base(&self, other: &Skeleton) -> bool {
        let base = |field: Field| (field.letter, if field.is_numeric() { 0 } else { field.length.max(3) });
        self.0.iter().zip(&other.0).all(|(one, other)| one.map(base) == other.map(base))
    }
}

/// Places the forms of a field on a line, so that similar ones are close.
fn position(field: Field) -> i32 {
    let variant = match field.letter {
        'L' | 'e' | 'b' | 'K' | 'O' | 'Y' => 1,
        'c' | 'v' => 2,
        'B' => 3,
        'H' => 10,
        'k' => 11,
        _ => 0,
    };
    match field.length {
        length if field.is_numeric() => 0x100 + 0x10 * variant + length as i32,
        5 => -0x101 - 0x10 * variant,
        4 => -0x104 - 0x10 * variant,
        _ => -0x103 - 0x10 * variant,
    }
}

struct Candidate {
    skeleton: Skeleton,
    pattern: &'static str,
    /// Whether CLDR gives the skeleton. Otherwise it is derived from the pattern.
    is_explicit: bool,
}

struct Match<'a> {
    candidate: &'a Candidate,
    distance: u32,
    missing: KindSet,
}

pub(super) struct Matcher {
    patterns: &'static Patterns,
    calendar: &'static str,
    decimal_separator: &'static str,
    request: Skeleton,
    candidates: Vec<Candidate>,
}

impl Matcher {
    pub(super) fn new(
        patterns: &'static Patterns,
        calendar: &'static str,
        decimal_separator: &'static str,
        request: impl Iterator<Item = Field>,
    ) -> Result<Matcher, Error> {
        let skeleton_of = |text: &str| Skeleton::new(Pattern::parse(text).fields());
        let mut implicit = vec!["G", "y", "M", "E", "d", "a", "H", "m", "s", "S", "v"];
        for style in STYLES {
            implicit.push(patterns.get(&format!("{calendar}/date/{style}"))?);
            implicit.push(patterns.get(&format!("{calendar}/time/{style}"))?);
        }
        let mut candidates = Vec::<Candidate>::new();
        for pattern in implicit {
            let skeleton = skeleton_of(pattern);
            if !candidates.iter().any(|earlier| earlier.skeleton.has_same_base(&skeleton)) {
                candidates.push(Candidate { skeleton, pattern, is_explicit: false });
            }
        }
        for (name, pattern) in patterns.under(format!("{calendar}/skeleton/")) {
            let candidate = Candidate { skeleton: skeleton_of(name), pattern, is_explicit: true };
            match candidates.iter_mut().find(|earlier| earlier.skeleton == candidate.skeleton) {
                Some(earlier) if earlier.is_explicit => {}
                Some(earlier) => *earlier = candidate,
                None => candidates.push(candidate),
            }
        }
        // The order decides between equally close candidates.
        candidates
            .sort_by_key(|candidate| candidate.skeleton.0.iter().flatten().next().map(|field| field.letter));
        Ok(Matcher { patterns, calendar, decimal_separator, request: Skeleton::new(request), candidates })
    }

    pub(super) fn best_pattern(&self) -> Result<Pattern, Error> {
        let kinds = self.request.0.iter().flatten().fold(0, |kinds, field| kinds | bit(field.kind));
        let best = self.closest(kinds)?;
        if best.distance < MISSING_FIELD_DISTANCE {
            return Ok(self.adjust(best.candidate));
        }
        if kinds & DATE_KINDS == 0 || kinds & !DATE_KINDS == 0 {
            return self.assemble(kinds);
        }
        let style = match self.request.get(Kind::Month).map(|month| month.length) {
            Some(4) if self.request.get(Kind::Weekday).is_some() => "full",
            Some(4) => "long",
            Some(3) => "medium",
            _ => "short",
        };
        let glue = self.patterns.get(&format!("{}/glue/{style}", self.calendar))?;
        Ok(Pattern::join(glue, [&self.assemble(kinds & !DATE_KINDS)?, &self.assemble(kinds & DATE_KINDS)?]))
    }

    /// Returns the closest candidate for the requested fields of these kinds.
    fn closest(&self, kinds: KindSet) -> Result<Match<'_>, Error> {
        let matches = self.candidates.iter().map(|candidate| {
            let mut found = Match { candidate, distance: 0, missing: 0 };
            for (kind, ..) in KINDS {
                let requested = self.request.get(kind).filter(|_| kinds & bit(kind) != 0);
                found.distance += match (requested, candidate.skeleton.get(kind)) {
                    (None, None) => 0,
                    (None, Some(_)) => EXTRA_FIELD_DISTANCE,
                    (Some(requested), Some(offered)) => position(requested).abs_diff(position(offered)),
                    (Some(_), None) => {
                        found.missing |= bit(kind);
                        MISSING_FIELD_DISTANCE
                    }
                };
            }
            found
        });
        let best = matches.min_by_key(|found| (found.distance, Reverse(found.missing)));
        best.ok_or_else(|| Error::missing_data("date patterns"))
    }

    /// Takes the closest pattern for these kinds, and appends the fields that it lacks.
    fn assemble(&self, kinds: KindSet) -> Result<Pattern, Error> {
        let Match { candidate, mut missing, .. } = self.closest(kinds)?;
        let mut pattern = self.adjust(candidate);
        if let Some(fraction) =
            self.request.get(Kind::Fraction).filter(|_| missing & bit(Kind::Fraction) != 0)
        {
            let is_second = |item: &Item| matches!(item, Item::Field(field) if field.kind == Kind::Second);
            let Some(second) = pattern.0.iter().position(is_second) else {
                return Err(Error::unsupported(
                    "the option fractionalSecondDigits with an hour but no minute",
                ));
            };
            let items = self.decimal_separator.chars().map(Item::Literal).chain([Item::Field(fraction)]);
            pattern.0.splice(second + 1..second + 1, items);
            missing &= !bit(Kind::Fraction);
        }
        while missing != 0 {
            let next = self.closest(missing)?;
            let added = KINDS.iter().rfind(|(kind, ..)| missing & !next.missing & bit(*kind) != 0);
            let (_, letters, _) =
                added.ok_or_else(|| Error::unsupported("this combination of date options"))?;
            let glue = self.patterns.get(&format!("{}/append/{}", self.calendar, &letters[..1]))?;
            pattern = Pattern::join(glue, [&pattern, &self.adjust(next.candidate)]);
            missing = next.missing;
        }
        Ok(pattern)
    }

    /// Gives a candidate's fields the requested widths, unless the locale has chosen another for that
    /// request.
    fn adjust(&self, candidate: &Candidate) -> Pattern {
        Pattern::parse(candidate.pattern).map_fields(|field| {
            let Some(requested) = self.request.get(field.kind) else { return field };
            let is_chosen = candidate.skeleton.get(field.kind).is_some_and(|offered| {
                offered.length == requested.length || offered.is_numeric() != field.is_numeric()
            });
            let keeps_length =
                matches!(field.kind, Kind::Minute | Kind::Second) || (candidate.is_explicit && is_chosen);
            let keeps_letter = matches!(field.kind, Kind::Year | Kind::Month | Kind::Weekday | Kind::Hour);
            Field {
                kind: field.kind,
                letter: if keeps_letter { field.letter } else { requested.letter },
                length: if keeps_length { field.length } else { requested.length },
            }
        })
    }
}
