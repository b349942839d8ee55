package postgres

import (
	"bytes"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
)

// otherTypes has types of other databases and languages, with their names in PostgreSQL. A type
// that is unknown cannot be refused, because it may be that of an extension.
var otherTypes = map[string]string{
	"double": "double precision", "float64": "double precision", "float32": "real",
	"number": "numeric", "long": "bigint", "int64": "bigint", "int32": "integer", "int16": "smallint",
	"uint": "bigint", "uint32": "bigint", "uint64": "numeric", "tinyint": "smallint",
	"mediumint": "integer", "string": "text", "str": "text", "varchar2": "text", "nvarchar": "text",
	"clob": "text", "tinytext": "text", "mediumtext": "text", "longtext": "text", "blob": "bytea",
	"longblob": "bytea", "bytes": "bytea", "binary": "bytea", "varbinary": "bytea",
	"datetime": "timestamptz", "datetime2": "timestamptz", "timestampz": "timestamptz",
}

// firstWords matches the name of a type, and the second word of double precision.
var firstWords = regexp.MustCompile(`^[\w.]+( +precision\b)?`)

// typeInPostgres returns what to write for a type that PostgreSQL is known to lack, or "".
func typeInPostgres(sqlType string) string {
	return otherTypes[firstWords.FindString(strings.ToLower(sqlType))]
}

// checkValue refuses the values that PostgreSQL would silently change for a type.
func checkValue(typeName string, value []byte) error {
	switch typeName {
	case "float4":
		return checkFloat(value, 32, 1<<24)
	case "float8":
		return checkFloat(value, 64, 1<<53)
	case "timestamptz", "timestamp", "date":
		// It takes a number for a date without hyphens: 1700000101 is in the year 170000.
		if len(wholePart(value)) > len("20060102") {
			return fmt.Errorf("%.60s is a number, and no time; use fromUnix for seconds, and fromUnixMilli for milliseconds", value)
		}
	}
	return nil
}

// checkFloat refuses a number whose digits before the point a float of so many bits would change.
// limit is the magnitude from which it lacks whole numbers.
func checkFloat(value []byte, bits int, limit float64) error {
	if len(value) < len("16777216") {
		return nil
	}
	whole := wholePart(value)
	f, _ := strconv.ParseFloat(string(whole), bits) // the database refuses what is no number
	if f < limit || math.IsInf(f, 0) || strconv.FormatFloat(f, 'f', -1, bits) == string(whole) {
		return nil
	}
	return fmt.Errorf("its type would round %.60s; use numeric, bigint or text", value)
}

// wholePart returns the digits before the point, without a sign and leading zeros. It returns nil
// unless the value is a number without an exponent.
func wholePart(value []byte) []byte {
	whole, places, _ := bytes.Cut(bytes.TrimLeft(bytes.TrimSpace(value), "+-0"), []byte("."))
	isNoDigit := func(r rune) bool { return r < '0' || r > '9' }
	if bytes.ContainsFunc(whole, isNoDigit) || bytes.ContainsFunc(places, isNoDigit) {
		return nil
	}
	return whole
}
