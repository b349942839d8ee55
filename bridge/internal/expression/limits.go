package expression

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"time"
	"unicode/utf8"
)

// The library does not limit the time of an evaluation, and counts only some memory, often after it
// has been allocated. So each turn of a loop is counted, and each function says what it needs
// before it runs. A list can also contain another one many times, which takes no memory. So values
// are measured before anything goes through them.
const (
	maxSource = 16 << 10
	maxNodes  = 2000
	maxJSON   = 4 << 20 // bytes that json and fromJSON read
	maxMemory = 8 << 20 // bytes of new strings, and elements of new lists
	maxWalked = 32 << 20
	maxDepth  = 10_100 // of lists and maps; a little more than JSON may have
	maxTurns  = 1_000_000
	// maxTime ends loops with few turns that are slow, such as searches in a large payload.
	maxTime = time.Second

	// A map takes about as much memory as mapCost elements of a list, and an entry as entryCost.
	mapCost, entryCost = 16, 4
)

var (
	errTooManyTurns = fmt.Errorf("the loops of the expression make more than %d turns", maxTurns)
	errTooSlow      = fmt.Errorf("the loops of the expression take more than %v", maxTime)
	errTooLarge     = errors.New("the values of the expression are too large")
	errNoMemory     = fmt.Errorf("the expression exceeds its memory budget of %d new bytes and elements", maxMemory)
	errInvalidUTF8  = errors.New("a text has invalid UTF-8, which would be changed; toBase64(payload) keeps all bytes")
)

// cost is what one evaluation has used.
type cost struct {
	turns  int
	steps  int
	began  time.Time // the first turn
	walked int64     // about the bytes of the values that were measured
	memory int64
	parsed int64 // bytes of JSON
}

// turn counts a turn of a loop that makes up to so many elements.
func (c *cost) turn(elements int) error {
	c.turns++
	if c.turns > maxTurns {
		return errTooManyTurns
	}
	if err := c.checkTime(); err != nil {
		return err
	}
	return c.allocate(int64(elements))
}

// step counts a step of a function that goes through a list. Many of them have the time of a loop.
func (c *cost) step() error {
	c.steps++
	if c.steps%1024 != 0 {
		return nil
	}
	return c.checkTime()
}

func (c *cost) checkTime() error {
	if c.began.IsZero() {
		c.began = time.Now()
	} else if time.Since(c.began) > maxTime {
		return errTooSlow
	}
	return nil
}

// allocate counts bytes or elements that are about to be made.
func (c *cost) allocate(n int64) error {
	if n > maxMemory-c.memory {
		return errNoMemory
	}
	c.memory += max(n, 0)
	return nil
}

// walk measures a list or a map. Other values exist only once, so their size does not count.
func (c *cost) walk(v any) error {
	switch v.(type) {
	case nil, bool, int, float64, string, decimal, time.Time:
		return nil
	}
	_, err := c.measure(v, 0)
	return err
}

// measure returns about the length of a value as JSON. Each level is indented by so many bytes.
func (c *cost) measure(v any, indent int64) (bytes int64, err error) {
	before := c.walked
	err = c.add(reflect.ValueOf(v), 0, indent)
	return c.walked - before, err
}

func (c *cost) add(v reflect.Value, depth, indent int64) error {
	if v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	c.walked += 8 + 2*depth*indent
	var err error
	switch v.Kind() {
	case reflect.String:
		c.walked += escapedLength(v.String())
	case reflect.Float64:
		if f := math.Abs(v.Float()); f != 0 && (f > 1e21 || f < 1e-21) {
			c.walked += 330 // Text writes no exponent
		}
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[invalidUTF8]() {
			return errInvalidUTF8
		}
		if v.Type() == reflect.TypeFor[decimal]() {
			c.walked += int64(v.Field(0).Len())
		}
	case reflect.Slice, reflect.Array:
		for i := 0; i < v.Len() && err == nil && depth < maxDepth; i++ {
			err = c.add(v.Index(i), depth+1, indent)
		}
	case reflect.Map:
		for at := v.MapRange(); err == nil && depth < maxDepth && at.Next(); {
			err = c.add(at.Key(), depth+1, 0)
			if err == nil {
				err = c.add(at.Value(), depth+1, indent)
			}
		}
	}
	if c.walked > maxWalked || depth >= maxDepth {
		return errTooLarge
	}
	return err
}

// escapedLength returns the greatest length of a text in JSON.
func escapedLength(text string) int64 {
	n := int64(len(text))
	for i := 0; i < len(text) && n <= maxWalked; i++ {
		switch b := text[i]; {
		case b == '"' || b == '\\' || b == '\n':
			n++
		case b < ' ' || b == '<' || b == '>' || b == '&':
			n += 5
		}
	}
	return n
}

// isValidUTF8 reports whether all texts in a value that has been measured are valid.
func isValidUTF8(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Interface:
		return isValidUTF8(v.Elem())
	case reflect.String:
		return utf8.ValidString(v.String())
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			if !isValidUTF8(v.Index(i)) {
				return false
			}
		}
	case reflect.Map:
		for at := v.MapRange(); at.Next(); {
			if !isValidUTF8(at.Key()) || !isValidUTF8(at.Value()) {
				return false
			}
		}
	}
	return true
}
