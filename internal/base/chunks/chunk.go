package chunks

import "strings"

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

// skip returns the offset of the entry that follows the one at an offset.
func skip(chunk string, offset int) int {
	if keyLen, valueLen := chunk[offset], chunk[offset+1]; keyLen|valueLen < 0x80 {
		return offset + 2 + int(keyLen) + int(valueLen)
	}
	_, _, rest := next(chunk[offset:])
	return len(chunk) - len(rest)
}

// findEntry returns the offset of the last entry whose key is not greater than key, or else 0. It
// starts at the offset from, if the key there is not too great.
func findEntry(chunk, key string, from int) int {
	if from > 0 && firstKey(chunk[from:]) > key {
		from = 0
	}
	// To pass over an entry costs far less than to compare its key. So the steps double until one
	// is too long, and then halve.
	grows := true
	for step := 1; step > 0 && from < len(chunk); {
		to := from
		for i := 0; i < step && to < len(chunk); i++ {
			to = skip(chunk, to)
		}
		if to < len(chunk) && firstKey(chunk[to:]) <= key {
			from = to
		} else {
			grows = false
		}
		if grows {
			step *= 2
		} else {
			step /= 2
		}
	}
	return from
}

// cut returns the entries of a chunk before a key and after it, and the value of the key. offset is
// the result of findEntry.
func cut(chunk, key string, offset int) (before, value, after string, found bool) {
	if chunk == "" {
		return "", "", "", false
	}
	switch k, v, rest := next(chunk[offset:]); {
	case k == key:
		return chunk[:offset], v, rest, true
	case k < key:
		return chunk[:len(chunk)-len(rest)], "", rest, false
	}
	return "", "", chunk, false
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
