//! [`Outline`]: divides a large value in CBOR or JSON into small values of the same type.
//!
//! A piece is the whole value with nearly all elements of its lists left out. Each element is in one piece:
//!
//! ```text
//! {"kind": "Insert", "rows": [A, B, C, D]}  becomes  {"kind": "Insert", "rows": []}
//!                                                    {"kind": "Insert", "rows": [A, B]}
//!                                                    {"kind": "Insert", "rows": [C, D]}
//! ```

/// A format that describes its values, as those with buffers must.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Syntax {
    Cbor,
    #[cfg_attr(
        not(feature = "json"),
        allow(dead_code, reason = "only `Json` has this syntax")
    )]
    Json,
}

/// The arrays that count as lists. The others are tuples, which need all their elements.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Lists {
    All,
    Long,
    /// Same as `Long`, but no list is empty, because a type may refuse that.
    Filled,
}

/// The large parts of a value.
pub(super) struct Outline<'a> {
    syntax: Syntax,
    root: Chunk<'a>,
    len: usize,
    /// Length of the long strings, which are empty in all pieces.
    text_bytes: usize,
    /// A high estimate of the memory, for a value whose pieces cannot be measured.
    pub(super) guess_bytes: usize,
}

/// Consecutive small elements or entries, or a single large one.
struct Chunk<'a> {
    /// The small parts, or the key of the large one.
    bytes: &'a [u8],
    large: Option<Large<'a>>,
}

enum Large<'a> {
    /// Holds the encoding of an empty string of the same kind.
    Text(&'static [u8]),
    Collection(Collection<'a>),
}

struct Collection<'a> {
    is_map: bool,
    count: usize,
    chunks: Vec<Chunk<'a>>,
}

/// Returns the memory of a piece, or `None` to give up. The second argument is the sum so far.
type Measure<'m> = dyn FnMut(&[u8], usize) -> Option<usize> + 'm;

impl<'a> Outline<'a> {
    /// Returns `None` if the input is malformed or nested too deeply.
    pub(super) fn of(syntax: Syntax, bytes: &'a [u8]) -> Option<Self> {
        let mut scanner = Scanner {
            syntax,
            rest: bytes,
            chunks_left: bytes.len() / BYTES_PER_CHUNK + 4 * MAX_LEVELS,
            text_bytes: 0,
            guess_bytes: 0,
        };
        let (_, large) = scanner.value(0)?;
        Some(Self {
            syntax,
            root: Chunk {
                bytes: if large.is_some() { &[] } else { bytes },
                large,
            },
            len: bytes.len(),
            text_bytes: scanner.text_bytes,
            guess_bytes: scanner.guess_bytes,
        })
    }

    /// Returns the memory of the whole value, as the sum of what each piece adds.
    pub(super) fn sum(&self, lists: Lists, measure: &mut Measure<'_>) -> Option<usize> {
        let mut walk = Walk {
            outline: self,
            lists,
            measure,
            path: Vec::new(),
            piece: Vec::new(),
            work_left: self.len.saturating_mul(MAX_WORK_FACTOR),
            sum_bytes: self.text_bytes,
        };
        let base_bytes = walk.add(0)?;
        walk.within(&self.root, base_bytes)?;
        Some(walk.sum_bytes)
    }
}

impl Collection<'_> {
    /// Returns the number of chunks at each end that all pieces contain. A struct with a flattened map has its own fields there.
    fn kept(&self, lists: Lists) -> usize {
        match (self.is_map, lists) {
            (true, Lists::All) if self.count > MAX_TUPLE => 1,
            // A long field is a chunk of its own.
            (true, _) if self.count > MAX_FIELDS => 3,
            (false, Lists::All) => 0,
            (false, _) if self.count > MAX_TUPLE => usize::from(lists == Lists::Filled),
            _ => self.chunks.len(),
        }
    }
}

struct Walk<'w, 'm> {
    outline: &'w Outline<'w>,
    lists: Lists,
    measure: &'w mut Measure<'m>,
    /// The index of the chunk on each level that leads to the current piece.
    path: Vec<usize>,
    piece: Vec<u8>,
    work_left: usize,
    sum_bytes: usize,
}

impl Walk<'_, '_> {
    /// Adds the pieces within a chunk. The piece that has this chunk and none of those takes `base_bytes`.
    fn within(&mut self, chunk: &Chunk<'_>, base_bytes: usize) -> Option<()> {
        let Some(Large::Collection(collection)) = &chunk.large else {
            return Some(());
        };
        let kept = collection.kept(self.lists);
        let optional = kept..collection.chunks.len().saturating_sub(kept);
        for (index, chunk) in collection.chunks.iter().enumerate() {
            self.path.push(index);
            let own_bytes = if optional.contains(&index) {
                self.add(base_bytes)?
            } else {
                base_bytes
            };
            self.within(chunk, own_bytes)?;
            self.path.pop();
        }
        Some(())
    }

    /// Adds the current piece, and returns its memory.
    fn add(&mut self, base_bytes: usize) -> Option<usize> {
        self.piece.clear();
        let Outline { syntax, root, .. } = self.outline;
        root.write(*syntax, self.lists, &self.path, &mut self.piece);
        self.work_left = self.work_left.checked_sub(self.piece.len())?;
        let bytes = (self.measure)(&self.piece, self.sum_bytes)?;
        self.sum_bytes = self
            .sum_bytes
            .saturating_add(bytes.saturating_sub(base_bytes));
        Some(bytes)
    }
}

impl Chunk<'_> {
    fn write(&self, syntax: Syntax, lists: Lists, path: &[usize], out: &mut Vec<u8>) {
        out.extend_from_slice(self.bytes);
        let collection = match &self.large {
            None => return,
            Some(Large::Text(empty)) => return out.extend_from_slice(empty),
            Some(Large::Collection(collection)) => collection,
        };
        let [open, close] = match (syntax, collection.is_map) {
            (Syntax::Cbor, false) => [0x9f, BREAK],
            (Syntax::Cbor, true) => [0xbf, BREAK],
            (Syntax::Json, false) => *b"[]",
            (Syntax::Json, true) => *b"{}",
        };
        let (kept, count) = (collection.kept(lists), collection.chunks.len());
        let (front, back) = (kept.min(count), count.saturating_sub(kept).max(kept));
        let chosen = path.first().copied();
        let indexes = (0..front)
            .chain(chosen.filter(|it| (front..back).contains(it)))
            .chain(back..count);
        out.push(open);
        for (written, index) in indexes.enumerate() {
            if written > 0 && syntax == Syntax::Json {
                out.push(b',');
            }
            let path = if chosen == Some(index) {
                &path[1..]
            } else {
                &[]
            };
            collection.chunks[index].write(syntax, lists, path, out);
        }
        out.push(close);
    }
}

/// Finds the ends of values. It leaves all other checks to the deserializer.
struct Scanner<'a> {
    syntax: Syntax,
    rest: &'a [u8],
    chunks_left: usize,
    text_bytes: usize,
    guess_bytes: usize,
}

/// The beginning of a collection, or a complete other value.
#[derive(Clone, Copy, PartialEq)]
enum Head {
    Number,
    Text(&'static [u8]),
    Other,
    /// `len` is `None` if a mark ends the collection.
    Collection {
        is_map: bool,
        len: Option<u64>,
    },
}

impl<'a> Scanner<'a> {
    fn value(&mut self, depth: usize) -> Option<(Head, Option<Large<'a>>)> {
        let start = self.rest;
        let head = match self.syntax {
            Syntax::Cbor => self.cbor_head()?,
            Syntax::Json => self.json_head()?,
        };
        let large = match head {
            Head::Text(empty) if self.since(start).len() > CHUNK_BYTES => {
                self.text_bytes += self.since(start).len();
                Some(Large::Text(empty))
            }
            Head::Collection { .. } if depth == MAX_LEVELS => return None,
            Head::Collection { is_map, len } => {
                let collection = self.collection(is_map, len, depth + 1)?;
                (!collection.chunks.is_empty()).then_some(Large::Collection(collection))
            }
            _ => None,
        };
        Some((head, large))
    }

    /// Reads the parts of a collection. The result has no chunks if the collection is small.
    fn collection(
        &mut self,
        is_map: bool,
        len: Option<u64>,
        depth: usize,
    ) -> Option<Collection<'a>> {
        let (mut chunks, mut count, mut numbers) = (Vec::new(), 0_usize, 0);
        // The small parts that are in no chunk yet, and the input from their beginning.
        let (mut run, mut run_start): (&[u8], _) = (&[], self.rest);
        let small = |bytes: &'a [u8]| (!bytes.is_empty()).then_some(Chunk { bytes, large: None });
        while len.map_or_else(|| !self.ends(), |len| (count as u64) < len) {
            let start = self.rest;
            if is_map {
                self.value(depth)?;
                self.skip_separator(b':');
            }
            let key = self.since(start);
            let (head, large) = self.value(depth)?;
            count += 1;
            numbers += usize::from(head == Head::Number);
            if run.is_empty() || large.is_some() || self.since(run_start).len() > CHUNK_BYTES {
                self.push(&mut chunks, small(run))?;
                run_start = start;
            }
            run = if large.is_some() {
                &[]
            } else {
                self.since(run_start)
            };
            self.push(
                &mut chunks,
                large.map(|large| Chunk {
                    bytes: key,
                    large: Some(large),
                }),
            )?;
        }
        if !chunks.is_empty() {
            self.push(&mut chunks, small(run))?;
        }
        let is_struct = is_map && count <= MAX_FIELDS;
        let each_bytes = if is_struct {
            GUESSED_FIELD_BYTES
        } else {
            GUESSED_ELEMENT_BYTES
        };
        self.guess_bytes = (self.guess_bytes)
            .saturating_add((count - numbers).saturating_mul(each_bytes))
            .saturating_add(numbers.saturating_mul(GUESSED_NUMBER_BYTES));
        Some(Collection {
            is_map,
            count,
            chunks,
        })
    }

    fn push(&mut self, chunks: &mut Vec<Chunk<'a>>, chunk: Option<Chunk<'a>>) -> Option<()> {
        self.chunks_left = self.chunks_left.checked_sub(usize::from(chunk.is_some()))?;
        chunks.extend(chunk);
        Some(())
    }

    fn since(&self, start: &'a [u8]) -> &'a [u8] {
        &start[..start.len() - self.rest.len()]
    }

    /// Reads the mark that ends a collection, or else the separator before its next part.
    fn ends(&mut self) -> bool {
        if self.syntax == Syntax::Cbor {
            return self.eat(BREAK);
        }
        self.skip_separator(b',');
        self.eat(b']') || self.eat(b'}')
    }

    fn skip_separator(&mut self, separator: u8) {
        if self.syntax == Syntax::Json {
            self.rest = self.rest.trim_ascii_start();
            self.eat(separator);
        }
    }

    fn eat(&mut self, byte: u8) -> bool {
        let rest = self.rest.strip_prefix(&[byte]);
        rest.map(|rest| self.rest = rest).is_some()
    }

    fn json_head(&mut self) -> Option<Head> {
        self.rest = self.rest.trim_ascii_start();
        Some(match *self.rest.split_off_first()? {
            first @ (b'[' | b'{') => Head::Collection {
                is_map: first == b'{',
                len: None,
            },
            b'"' => loop {
                match self.rest.split_off_first()? {
                    b'"' => break Head::Text(b"\"\""),
                    b'\\' => _ = self.rest.split_off_first()?,
                    _ => {}
                }
            },
            first => {
                let len = self.rest.iter().position(|it| b",:]}".contains(it));
                self.rest = &self.rest[len.unwrap_or(self.rest.len())..];
                if first == b'n' {
                    Head::Other
                } else {
                    Head::Number
                }
            }
        })
    }

    /// RFC 8949, section 3.
    fn cbor_head(&mut self) -> Option<Head> {
        loop {
            let (first, argument) = self.cbor_argument()?;
            return Some(match first >> 5 {
                major @ (2 | 3) => {
                    self.skip(argument.unwrap_or(0))?;
                    while argument.is_none() && !self.eat(BREAK) {
                        let (_, len) = self.cbor_argument()?;
                        self.skip(len?)?;
                    }
                    Head::Text(if major == 2 { &[0x40] } else { &[0x60] })
                }
                major @ (4 | 5) => Head::Collection {
                    is_map: major == 5,
                    len: argument,
                },
                6 => continue,
                _ if matches!(first, NULL | UNDEFINED) => Head::Other,
                _ => Head::Number,
            });
        }
    }

    fn cbor_argument(&mut self) -> Option<(u8, Option<u64>)> {
        let first = *self.rest.split_off_first()?;
        let argument = match first & 0x1f {
            small @ ..24 => Some(small.into()),
            width @ 24..28 => {
                let bytes = self.rest.split_off(..1_usize << (width - 24))?;
                Some(
                    bytes
                        .iter()
                        .fold(0, |sum, byte| sum << 8 | u64::from(*byte)),
                )
            }
            _ => None,
        };
        Some((first, argument))
    }

    fn skip(&mut self, len: u64) -> Option<()> {
        self.rest.split_off(..usize::try_from(len).ok()?).map(drop)
    }
}

const NULL: u8 = 0xf6;
const UNDEFINED: u8 = 0xf7;
const BREAK: u8 = 0xff;

/// Maximum length of a chunk with several parts.
const CHUNK_BYTES: usize = 4096;

/// Length of the input that allows one more chunk. This keeps the outline smaller than a few times the input.
const BYTES_PER_CHUNK: usize = 128;

/// Maximum length of all pieces together, as a multiple of the input.
const MAX_WORK_FACTOR: usize = 16;

/// More levels than any reader accepts.
const MAX_LEVELS: usize = 256;

/// Maximum length of the tuples and arrays that serde supports.
const MAX_TUPLE: usize = 32;

/// Number of entries above which a map is not taken for a struct.
const MAX_FIELDS: usize = 256;

const GUESSED_ELEMENT_BYTES: usize = 4096;
const GUESSED_FIELD_BYTES: usize = 256;
const GUESSED_NUMBER_BYTES: usize = 16;
