// Package textfile reads the files that people write: settings, users, rules, secrets and
// certificates. It accepts the encodings and line ends with which editors and shells save them.
package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"
	"unicode/utf8"

	encoding "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// maxSize is the maximum size of a file in bytes.
const maxSize = 64 << 20

// ReadBytes returns the contents of a file as they are. It refuses files of more than 64 MiB.
func ReadBytes(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // errors do not matter after reading
	data, err := io.ReadAll(io.LimitReader(f, maxSize+1))
	if err == nil && len(data) > maxSize {
		return nil, fmt.Errorf("%s: it is larger than %d MiB", path, maxSize>>20)
	}
	return data, err
}

// Read returns the contents of a file, converted by [Decode].
func Read(path string) (string, error) {
	data, err := ReadBytes(path)
	return Decode(data), err
}

// Decode converts UTF-16 to UTF-8 and all line ends to LF. It removes byte order marks, including
// those at the start of a later line, where they remain when files are concatenated.
func Decode(data []byte) string {
	text := strings.ReplaceAll(toUTF8(data), "\r\n", "\n")
	text = strings.ReplaceAll(text, "\r", "\n")
	return strings.ReplaceAll(text, "\n\ufeff", "\n")
}

// toUTF8 removes a byte order mark, and converts UTF-16, which Windows PowerShell writes by
// default. A binary secret may start like UTF-16, so data counts as that only if its length is
// even, and it has the zero byte of an ASCII character.
func toUTF8(data []byte) string {
	if len(data)%2 != 0 || bytes.IndexByte(data, 0) < 0 {
		return strings.TrimPrefix(string(data), "\ufeff")
	}
	text, _, _ := transform.Bytes(encoding.BOMOverride(transform.Nop), data) // it never fails
	return string(text)
}

// CheckLine returns an error if a line of a decoded file is in another encoding.
func CheckLine(line string) error {
	if !utf8.ValidString(line) || strings.ContainsRune(line, 0) {
		return errors.New("the line is not in UTF-8; save the file with that encoding")
	}
	return nil
}

// Invisible reports whether r looks like a space or like nothing, although it is neither a space
// nor a tab. Text that is copied from a web page often has such characters.
func Invisible(r rune) bool {
	return r >= utf8.RuneSelf && unicode.IsSpace(r) || r == '\u200b' || r == '\u2060' ||
		r == '\ufeff'
}

// ReadSecret returns the password, token or key in a file, without the line ends behind it. The
// secret may be binary. An empty file is an error.
func ReadSecret(path string) (string, error) {
	data, err := ReadBytes(path)
	if err != nil {
		return "", err
	}
	secret := strings.TrimRight(toUTF8(data), "\r\n")
	if strings.Trim(secret, " \t\r\n") == "" {
		return "", fmt.Errorf("%s is empty", path)
	}
	return secret, nil
}

// Switch parses true, yes and on, and false, no and off, in any case.
func Switch(text string) (on, ok bool) {
	switch strings.ToLower(text) {
	case "true", "yes", "on":
		return true, true
	case "false", "no", "off":
		return false, true
	}
	return false, false
}
