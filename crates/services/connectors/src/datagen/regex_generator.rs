//! Generates text that matches a regular expression.

use std::iter::Peekable;
use std::str::Chars;

use super::value_generator::SeededRng;

/// The limit for the length of generated text, and for the size of a character class.
pub(super) const LENGTH_MAX: u64 = 1 << 24;
const DEPTH_MAX: usize = 32;

#[derive(Clone)]
pub(super) enum Atom {
    Characters(Vec<char>),
    /// Alternatives.
    Group(Vec<Vec<Piece>>),
}

/// An atom that is repeated from `least` to `most` times.
#[derive(Clone)]
pub(super) struct Piece {
    pub(super) atom: Atom,
    pub(super) least: u64,
    pub(super) most: u64,
}

pub(super) fn literal(text: &str) -> Vec<Piece> {
    text.chars().map(|one| Piece { atom: Atom::Characters(vec![one]), least: 1, most: 1 }).collect()
}

pub(super) fn generate(pieces: &[Piece], rng: &mut SeededRng, text: &mut String) {
    for Piece { atom, least, most } in pieces {
        for _ in 0..least + rng.below(most - least + 1) {
            match atom {
                Atom::Characters(all) => text.extend(all.get(rng.below(all.len() as u64) as usize)),
                Atom::Group(all) => generate(&all[rng.below(all.len() as u64) as usize], rng, text),
            }
        }
    }
}

/// The most steps that generating can take.
pub(super) fn cost(pieces: &[Piece]) -> u64 {
    let of_atom = |atom: &Atom| match atom {
        Atom::Characters(_) => 1,
        Atom::Group(all) => all.iter().map(|pieces| cost(pieces)).max().unwrap_or(0).max(1),
    };
    pieces.iter().fold(0, |sum, piece| sum.saturating_add(piece.most.saturating_mul(of_atom(&piece.atom))))
}

pub(super) fn parse(pattern: &str) -> Option<Vec<Piece>> {
    let mut input = pattern.chars().peekable();
    let mut all = alternatives(&mut input, 0).filter(|_| input.next().is_none())?;
    Some(if all.len() == 1 {
        all.remove(0)
    } else {
        vec![Piece { atom: Atom::Group(all), least: 1, most: 1 }]
    })
}

fn alternatives(input: &mut Peekable<Chars<'_>>, depth: usize) -> Option<Vec<Vec<Piece>>> {
    let mut all = vec![Vec::new()];
    while let Some(next) = input.next_if(|next| *next != ')') {
        let atom = match next {
            '|' => {
                all.push(Vec::new());
                continue;
            }
            '^' | '$' => continue,
            '(' if depth < DEPTH_MAX && (input.next_if_eq(&'?').is_none() || input.next() == Some(':')) => {
                Atom::Group(alternatives(input, depth + 1).filter(|_| input.next().is_some())?)
            }
            '(' => return None,
            '[' => Atom::Characters(class(input)?),
            '\\' => Atom::Characters(escaped(input.next()?)),
            '.' => Atom::Characters(('a'..='z').collect()),
            one => Atom::Characters(vec![one]),
        };
        let (least, most) = match input.next_if(|next| "?+*{".contains(*next)) {
            None => (1, 1),
            Some('?') => (0, 1),
            Some('+') => (1, 5),
            Some('*') => (0, 5),
            Some(_) => {
                let inside: String = input.by_ref().take_while(|one| *one != '}').collect();
                let (least, most) = inside.split_once(',').unwrap_or((&inside, &inside));
                let least = u64::from(least.trim().parse::<u32>().ok()?);
                (
                    least,
                    if most.is_empty() {
                        least + 5
                    } else {
                        most.trim().parse().ok().filter(|most| (least..=LENGTH_MAX).contains(most))?
                    },
                )
            }
        };
        all.last_mut()?.push(Piece { atom, least, most });
    }
    Some(all)
}

fn escaped(letter: char) -> Vec<char> {
    match letter {
        'd' => ('0'..='9').collect(),
        'w' => ('a'..='z').chain('A'..='Z').chain('0'..='9').collect(),
        's' => vec![' '],
        one => vec![one],
    }
}

fn class(input: &mut Peekable<Chars<'_>>) -> Option<Vec<char>> {
    let (is_negated, mut set) = (input.next_if_eq(&'^').is_some(), Vec::new());
    while (set.len() as u64) < LENGTH_MAX {
        match input.next()? {
            ']' if is_negated => return Some((' '..='~').filter(|one| !set.contains(one)).collect()),
            ']' => return Some(set),
            '-' if !set.is_empty() && input.peek() != Some(&']') => {
                let (first, last) = (set.pop()?, input.next()?);
                set.extend(first..=last);
            }
            '\\' => set.extend(escaped(input.next()?)),
            one => set.push(one),
        }
    }
    None
}
