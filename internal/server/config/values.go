package config

import (
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/base/setting"
	"github.com/shoalmq/shoal/internal/base/textfile"
)

// set parses the text of a flag, an environment variable or a scalar in a file, and sets v.
func (f field) set(v reflect.Value, text string) error {
	switch f.is {
	case "word":
		text = strings.ToLower(strings.TrimSpace(text))
	case "name", "url":
		text = strings.TrimSpace(text)
	}
	if v.Kind() == reflect.String {
		v.SetString(text)
		return nil
	}
	text = strings.TrimSpace(text)
	switch {
	case v.Type() == reflect.TypeFor[time.Duration]():
		d, err := setting.ParseDuration(text)
		v.SetInt(int64(d))
		return err
	case v.CanInt(), v.CanUint():
		return f.setInteger(v, text)
	case v.Kind() == reflect.Bool:
		on, ok := textfile.Switch(text)
		if !ok {
			var err error
			on, err = strconv.ParseBool(text)
			if err != nil {
				return fmt.Errorf("%q is neither true nor false", redact.Word(text))
			}
		}
		v.SetBool(on)
	case v.CanFloat():
		if err := textfile.CheckPoint(text); err != nil {
			return err
		}
		n, err := strconv.ParseFloat(text, 64)
		if err != nil || n < 0 || math.IsNaN(n) || math.IsInf(n, 0) {
			return fmt.Errorf("%q is not a number of 0 or more, such as 2.5", redact.Word(text))
		}
		v.SetFloat(n)
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 0, 0))
		separator := ","
		if strings.Contains(text, "\n") && !strings.Contains(text, ",\n") {
			separator = "\n"
		}
		for part := range strings.SplitSeq(text, separator) {
			part = strings.TrimSpace(part)
			if part != "" {
				v.Set(reflect.Append(v, reflect.ValueOf(part)))
			}
		}
	default:
		return fmt.Errorf("a %s has no text form", v.Type())
	}
	return nil
}

// setInteger sets a number. Sizes and numbers of seconds may have a unit.
func (f field) setInteger(v reflect.Value, text string) error {
	n, err := strconv.ParseInt(textfile.WithoutUnderscores(text), 10, 64)
	switch {
	case err == nil:
	case f.names != nil:
		n, err = f.number(text)
		if err != nil {
			return err
		}
	case f.is == "bytes":
		n, err = textfile.Size(text)
		if err != nil {
			return err
		}
	case f.is == "seconds":
		d, err := setting.ParseDuration(text)
		if err != nil || d%time.Second != 0 {
			return fmt.Errorf("%q is not a whole number of seconds, such as 90 or 5m",
				redact.Word(text))
		}
		n = int64(d / time.Second)
	default:
		return fmt.Errorf("%q is not a whole number", redact.Word(text))
	}
	switch {
	case v.CanInt() && v.OverflowInt(n):
		return fmt.Errorf("%q is more than %d, the maximum on this machine", text, math.MaxInt)
	case v.CanInt():
		v.SetInt(n)
	case n < 0 || v.OverflowUint(uint64(n)):
		return fmt.Errorf("%q is not a whole number from 0 to %d", text,
			uint64(1)<<v.Type().Bits()-1)
	default:
		v.SetUint(uint64(n))
	}
	return nil
}

// numberNames has the words that may stand for numbers, by the tag "names" of a field.
var numberNames = map[string][]string{
	"mode": {"anonymous=0", "username=1", "clientid=2"},
	"hash": {
		"plain=0", "none=0", "bcrypt=1", "md5=2", "sha1=3", "sha256=4", "sha512=5", "hmac-sha1=6",
		"hmac-sha256=7", "hmac-sha512=8",
	},
	"balancer": {
		"least-bytes=0", "round-robin=1", "hash=2", "fnv-1a=2", "crc32=3", "crc32-balancer=3",
		"murmur2=4",
	},
	"output":      {"console=0", "file=1", "both=2"},
	"acks":        {"none=0", "leader=1", "one=1", "all=-1"},
	"compression": {"none=0", "gzip=1", "snappy=2", "lz4=3", "zstd=4"},
}

var separators = strings.NewReplacer("-", "", "_", "", " ", "")

// sameWord reports whether two words differ only in their case and their separators.
func sameWord(a, b string) bool {
	return strings.EqualFold(separators.Replace(a), separators.Replace(b))
}

// spelled returns the one of words that text means, or else text.
func spelled(text string, words ...string) string {
	for _, w := range words {
		if sameWord(text, w) {
			return w
		}
	}
	return text
}

// number returns the number that a word stands for.
func (f field) number(text string) (int64, error) {
	var names []string
	for _, pair := range f.names {
		name, number, _ := strings.Cut(pair, "=")
		if sameWord(text, name) {
			return strconv.ParseInt(number, 10, 64)
		}
		names = append(names, name)
	}
	return 0, fmt.Errorf("%q is neither a number nor one of %s", redact.Word(text),
		strings.Join(names, ", "))
}
