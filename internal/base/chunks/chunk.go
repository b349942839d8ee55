package chunks

import (
	"sort"
	"strings"
)

// A chunk is a sequence of entries in the order of their keys. An entry has the length of its key
// and of its value as varints, and then the two.

// next returns the first entry of a chunk that is not empty, and the entries after it.
func next(chunk string) (key, value, rest string) {
	keyLen, chunk := readLength(chunk)
	valueLen, chunk := readLength(chunk)
	end := keyLen + valueLen
	return chunk[:keyLen], chunk[keyLen:end], chunk[end:]
}

func firstKey(chunk string) string {
	if keyLen := chunk[0]; keyLen|chunk[1] < 0x80 {
		return chunk[2 : 2+keyLen]
	}
	key, _, _ := next(chunk)
	return key
}

func readLength(s string) (n int, rest string) {
	for i := 0; ; i++ {
		n |= int(s[i]&0x7f) << (7 * i)
		if s[i] < 0x80 {
			return n, s[i+1:]
		}
	}
}

// cut returns the entries of a chunk before a key and after it, and the value of the key.
func cut(chunk, key string) (before, value, after string, found bool) {
	// To pass over an entry costs far less than to compare its key. So each round passes over many
	// entries, and then searches among these.
	var starts [64]int
	at := 0
	for at < len(chunk) {
		n := 0
		for ; n < len(starts) && at < len(chunk); n++ {
			starts[n] = at
			if keyLen, valueLen := chunk[at], chunk[at+1]; keyLen|valueLen < 0x80 {
				at += 2 + int(keyLen) + int(valueLen)
			} else {
				_, _, rest := next(chunk[at:])
				at = len(chunk) - len(rest)
			}
		}
		i := sort.Search(n, func(i int) bool { return firstKey(chunk[starts[i]:]) >= key })
		if i == n {
			continue
		}
		before, after = chunk[:starts[i]], chunk[starts[i]:]
		if k, v, rest := next(after); k == key {
			return before, v, rest, true
		}
		return before, "", after, false
	}
	return chunk, "", "", false
}

// divide halves entries until each part fits into a chunk. None of them is larger than a chunk.
func divide(entries string) []string {
	if len(entries) <= maxChunk {
		return []string{entries}
	}
	_, _, rest := next(entries)
	for {
		_, _, following := next(rest)
		if len(following) < len(entries)/2 {
			break
		}
		rest = following
	}
	first := strings.Clone(entries[:len(entries)-len(rest)])
	return append(divide(first), divide(strings.Clone(rest))...)
}

// own returns a part of a chunk in memory of its own, so that the remainder can be freed. A part
// that is larger than maxChunk is a whole chunk.
func own(part string) string {
	if len(part) > maxChunk {
		return part
	}
	return strings.Clone(part)
}
