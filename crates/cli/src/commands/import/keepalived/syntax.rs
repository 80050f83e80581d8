//! Parser for `keepalived.conf`: one statement of words per line, optionally with a block in
//! braces. Comments begin with `#` or `!`. Nesting depth is bounded.

use crate::declared::Wrong;

const DEPTH_MAX: usize = 16;

/// A line, and the block that belongs to it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Statement {
    pub(super) line: usize,
    pub(super) words: Vec<String>,
    pub(super) block: Vec<Self>,
}

impl Statement {
    /// Its first word.
    pub(super) fn keyword(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    /// A word behind the first.
    pub(super) fn word(&self, at: usize) -> Option<&str> {
        self.words.get(at).map(String::as_str)
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    Word(String),
    Open,
    Close,
}

/// All statements, or all that is wrong with the braces and quotes.
pub(super) fn parse(text: &str) -> Result<Vec<Statement>, Vec<Wrong>> {
    let mut wrong = Vec::new();
    // The block that is open now is the last; each is closed into the last statement of the one before.
    let mut open: Vec<Vec<Statement>> = vec![Vec::new()];
    let mut begun: Vec<usize> = Vec::new();
    for (line, text) in (1..).zip(text.lines()) {
        let tokens = tokens(text).unwrap_or_else(|why| {
            wrong.push((line, why));
            Vec::new()
        });
        let mut fresh = true;
        for token in tokens {
            let Some(block) = open.last_mut() else { break };
            match token {
                Token::Word(word) if fresh => {
                    fresh = false;
                    block.push(Statement { line, words: vec![word], block: Vec::new() });
                }
                Token::Word(word) => block.extend_last(word),
                Token::Open if block.is_empty() => {
                    wrong.push((line, "unexpected '{'".into()));
                    return Err(wrong);
                }
                Token::Open if open.len() > DEPTH_MAX => {
                    wrong.push((line, format!("blocks are more than {DEPTH_MAX} deep")));
                    return Err(wrong);
                }
                Token::Open => {
                    open.push(Vec::new());
                    begun.push(line);
                    fresh = true;
                }
                Token::Close => {
                    if begun.pop().is_none() {
                        wrong.push((line, "unexpected '}'".into()));
                        continue;
                    }
                    let done = open.pop().unwrap_or_default();
                    if let Some(owner) = open.last_mut().and_then(|block| block.last_mut()) {
                        owner.block = done;
                    }
                    fresh = true;
                }
            }
        }
    }
    wrong.extend(begun.into_iter().map(|line| (line, "this '{' is never closed".into())));
    if wrong.is_empty() { Ok(open.pop().unwrap_or_default()) } else { Err(wrong) }
}

trait Extend {
    fn extend_last(&mut self, word: String);
}

impl Extend for Vec<Statement> {
    fn extend_last(&mut self, word: String) {
        if let Some(last) = self.last_mut() {
            last.words.push(word);
        }
    }
}

fn tokens(line: &str) -> Result<Vec<Token>, String> {
    let mut tokens = Vec::new();
    let mut rest = line.trim_start();
    while let Some(first) = rest.chars().next() {
        let taken = match first {
            '#' | '!' => break,
            '{' if rest.starts_with("{{") => {
                return Err("this is a template: write the values in place of '{{ ... }}'".into());
            }
            '{' | '}' => {
                tokens.push(if first == '{' { Token::Open } else { Token::Close });
                1
            }
            '"' | '\'' => {
                let end = rest[1..].find(first).ok_or("the quote is not closed on this line")?;
                tokens.push(Token::Word(rest[1..=end].to_owned()));
                end + 2
            }
            '$' => return Err("variables are not supported: replace them with their values".into()),
            _ => {
                let ends = |c: char| c.is_whitespace() || "{}\"#!".contains(c);
                let end = rest.find(ends).unwrap_or(rest.len());
                tokens.push(Token::Word(rest[..end].to_owned()));
                end
            }
        };
        rest = rest[taken..].trim_start();
    }
    // What was no UTF-8 does no harm in a comment.
    let broken = |token: &Token| matches!(token, Token::Word(word) if word.contains('\u{fffd}'));
    if tokens.iter().any(broken) {
        return Err("this is not valid UTF-8: save the file as UTF-8".into());
    }
    Ok(tokens)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_words_and_comments() {
        let text = "a \"b c\" # no\n{\n  d { e }  ! no\n  f\n}\ng";
        let all = parse(text).unwrap();
        assert_eq!(all.len(), 2);
        assert_eq!(all[0].words, ["a", "b c"]);
        let inside: Vec<_> = all[0].block.iter().map(|s| (s.line, s.keyword())).collect();
        assert_eq!(inside, [(3, "d"), (4, "f")]);
        assert_eq!(all[0].block[0].block[0].keyword(), "e");
        assert_eq!((all[1].line, all[1].keyword()), (6, "g"));
    }

    #[test]
    fn all_that_is_wrong_has_its_line() {
        let lines = |text: &str| -> Vec<usize> {
            parse(text).unwrap_err().into_iter().map(|(line, _)| line).collect()
        };
        assert_eq!(lines("a {\n}\n}\nb \"c\nd $E\nf {"), [3, 4, 5, 6]);
        assert_eq!(lines("{"), [1]);
        assert_eq!(lines("a # \u{fffd}\nb\u{fffd}"), [2]);
        assert_eq!(lines(&"a {\n".repeat(100_000)), [17]);
    }
}
