package builtin

import (
	"cmp"
	"encoding/base64"
	"encoding/csv"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/base/textfile"
)

// The columns of a CSV file.
const (
	nameColumn      = "name"
	passwordColumn  = "password"
	hashColumn      = "password_hash"
	saltColumn      = "salt"
	groupsColumn    = "groups"
	rulesColumn     = "rules"
	mountColumn     = "mount_point"
	superuserColumn = "superuser"
	disabledColumn  = "disabled"
	ignoredColumn   = "-"
	attributeColumn = "attribute." // followed by the name of the attribute
)

// columnNames has the columns by their headings, in lower case and without separators.
var columnNames = map[string]string{
	"name": nameColumn, "user": nameColumn, "username": nameColumn, "userid": nameColumn,
	"password": passwordColumn, "passwordhash": hashColumn, "hash": hashColumn, "salt": saltColumn,
	"groups": groupsColumn, "group": groupsColumn, "rules": rulesColumn, "mountpoint": mountColumn,
	"superuser": superuserColumn, "issuperuser": superuserColumn, "disabled": disabledColumn,
}

const listSeparators = ",;\n" // between the groups in a cell

var separators = strings.NewReplacer(" ", "", "\u00a0", "", "_", "", "-", "", "\n", "")

// columnOf returns the column with a heading, or "" if there is none.
func columnOf(heading string) string {
	heading = strings.TrimSpace(heading)
	const n = len(attributeColumn)
	if len(heading) > n && strings.EqualFold(heading[:n], attributeColumn) {
		return attributeColumn + heading[n:]
	}
	return columnNames[separators.Replace(strings.ToLower(heading))]
}

func newCSVReader(text string, comma rune) *csv.Reader {
	r := csv.NewReader(strings.NewReader(text))
	r.Comma, r.FieldsPerRecord = comma, -1
	return r
}

// findHeader returns the separator of the cells, and the number of lines before the headings, which
// may have a title. A title such as "User" counts only if no row has more headings.
func findHeader(text string) (comma rune, skip int, ok bool) {
	most, line := 0, 0
	for rest := text[:min(len(text), 1<<18)]; rest != "" && line < 20 && most < 2; line++ {
		for _, c := range ",;\t|" {
			r := newCSVReader(rest, c)
			r.LazyQuotes = true
			cells, _ := r.Read() // what cannot be read has no headings
			for i := range cells {
				cells[i] = columnOf(cells[i])
			}
			cells = slices.DeleteFunc(cells, func(column string) bool { return column == "" })
			if len(cells) > most && slices.Contains(cells, nameColumn) {
				most, comma, skip = len(cells), c, line
			}
		}
		_, rest, _ = strings.Cut(rest, "\n")
	}
	return comma, skip, most > 0
}

func (p *plan) readCSV(text string) {
	comma, skip, ok := findHeader(text)
	if !ok {
		p.wrong(0, "it is neither a users file in YAML, nor a password or ACL file of mosquitto, nor "+
			"CSV with a row of headings such as name,password,groups")
		return
	}
	for range skip {
		_, text, _ = strings.Cut(text, "\n")
	}
	r := newCSVReader(text, comma)
	// Whoever types a space behind each separator of the headings does so in the rows too.
	first, _, _ := strings.Cut(text, "\n")
	r.TrimLeadingSpace = comma != '\t' && strings.ContainsRune(first, comma) &&
		strings.Count(first, string(comma)) == strings.Count(first, string(comma)+" ")
	var headings, columns []string
	for {
		cells, err := r.Read()
		if wrong, ok := errors.AsType[*csv.ParseError](err); ok {
			p.wrong(skip+wrong.StartLine, "a quotation mark is misplaced or not closed; a cell with "+
				"one must be in quotes, and have it doubled")
			if columns == nil {
				return
			}
			continue
		} else if errors.Is(err, io.EOF) {
			return
		}
		line, _ := r.FieldPos(0)
		switch all := strings.Join(cells, ""); {
		case textfile.CheckLine(all) != nil:
			p.wrong(skip+line, `the line is not in UTF-8; save the file as "CSV UTF-8"`)
			return
		case strings.TrimSpace(all) == "", slices.Equal(cells, headings):
		case columns == nil:
			if headings, columns = cells, p.readHeadings(skip+line, cells); columns == nil {
				return
			}
		default:
			if err := p.readRow(skip+line, columns, cells); err != nil {
				p.wrong(skip+line, "%v", err)
			}
		}
	}
}

// readHeadings returns the column of each cell, or nil if there is a mistake.
func (p *plan) readHeadings(line int, cells []string) (columns []string) {
	for _, heading := range cells {
		switch column := columnOf(heading); {
		case column == "" && p.IgnoreUnknownColumns && strings.TrimSpace(heading) != "":
			columns = append(columns, ignoredColumn)
		case column == "" && strings.TrimSpace(heading) != "":
			p.wrong(line, "the column %.100q is unknown; have unknown columns ignored, or name "+
				"it name, password, password_hash, salt, groups, rules, mount_point, superuser, "+
				"disabled or attribute.NAME", redact.Word(heading))
		case column != "" && slices.Contains(columns, column):
			p.wrong(line, "the column %s is there twice", column)
		default:
			columns = append(columns, column)
		}
	}
	if len(columns) < len(cells) {
		return nil
	}
	return columns
}

// rounded matches what a spreadsheet makes of a long number, such as an IMEI.
var rounded = regexp.MustCompile(`^\d[.,]\d+E\+\d\d$`)

// readRow adds the user in a row. Cells that are missing at its end are empty.
func (p *plan) readRow(line int, columns, cells []string) error {
	row := make(map[string]string, len(columns))
	for i := range max(len(columns), len(cells)) {
		var cell string
		if i < len(cells) {
			cell = cells[i]
		}
		switch trimmed := strings.TrimSpace(cell); {
		case i >= len(columns) || columns[i] == "":
			if trimmed != "" {
				return fmt.Errorf("cell %d has no heading; put a cell with a separator in quotes", i+1)
			}
		case columns[i] == ignoredColumn:
		case rounded.MatchString(trimmed):
			return fmt.Errorf("a spreadsheet has rounded the number in the column %s; format the "+
				"column as text, and enter it again", columns[i])
		case columns[i] != passwordColumn:
			row[columns[i]] = fromText(trimmed)
		case trimmed != cell && trimmed != "":
			return errors.New("the password begins or ends with a space; remove that")
		default:
			row[passwordColumn] = trimmed
		}
	}
	secret := row[passwordColumn]
	hash, err := p.hashOf(row[hashColumn], row[saltColumn])
	switch {
	case err != nil:
		return err
	case row[nameColumn] == "":
		return errors.New("the name is empty")
	case secret != "" && hash != "":
		return errors.New("there is both a password and a hash; leave one of them empty")
	case secret != "" && p.RandomPasswords && utf8.RuneCountInString(secret) < shortestRandom:
		return fmt.Errorf("a random password must have at least %d characters", shortestRandom)
	case strings.HasPrefix(secret, "$") && isHash(secret):
		return errors.New("the password is a hash; name its column password_hash")
	}
	edit, err := editOf(row, hash)
	if err == nil {
		p.add(userPrefix+row[nameColumn], line, edit).password = secret
	}
	return err
}

const shortestRandom = 16

func isHash(text string) bool {
	_, err := password.Parse(text)
	return err == nil
}

// editOf returns a function that sets the fields for which a row has columns.
func editOf(row map[string]string, hash string) (func(*record), error) {
	var u User
	var errs [3]error
	u.Rules, errs[0] = ParseRules(row[rulesColumn])
	u.Superuser, errs[1] = switchOf(row, superuserColumn)
	u.Disabled, errs[2] = switchOf(row, disabledColumn)
	for _, name := range strings.FieldsFunc(row[groupsColumn], func(c rune) bool {
		return strings.ContainsRune(listSeparators, c)
	}) {
		if name = strings.TrimSpace(name); name != "" {
			u.Groups = append(u.Groups, name)
		}
	}
	return func(r *record) {
		r.hash = cmp.Or(hash, r.hash)
		for column, cell := range row {
			switch column {
			case groupsColumn:
				r.groups = u.Groups
			case rulesColumn:
				r.rules = u.Rules
			case mountColumn:
				r.mountPoint = cell
			case superuserColumn:
				r.superuser = u.Superuser
			case disabledColumn:
				r.disabled = u.Disabled
			}
			if name, ok := strings.CutPrefix(column, attributeColumn); ok {
				r.setAttribute(name, cell)
			}
		}
	}, cmp.Or(errs[:]...)
}

// setAttribute removes the attribute if value is empty.
func (r *record) setAttribute(name, value string) {
	if r.attributes == nil {
		r.attributes = make(map[string]string)
	}
	if r.attributes[name] = value; value == "" {
		delete(r.attributes, name)
	}
}

// switchOf parses a truth value, also as spreadsheets write it in some other languages.
func switchOf(row map[string]string, column string) (bool, error) {
	switch cell := strings.ToLower(row[column]); cell {
	case "1", "y", "wahr", "vrai", "verdadero", "vero", "waar", "verdadeiro":
		return true, nil
	case "", "0", "n", "falsch", "faux", "falso", "onwaar":
		return false, nil
	default:
		if on, ok := textfile.Switch(cell); ok {
			return on, nil
		}
	}
	return false, fmt.Errorf("%s must be true or false", column)
}

// digests has the digests that EMQX uses, by their length in bytes.
var digests = map[int]string{16: "md5", 20: "sha1", 32: "sha256", 64: "sha512"}

// hashOf returns a hash that says how it was made. EMQX writes a digest in hexadecimal, and its
// salt as text in a column of its own.
func (p *plan) hashOf(hash, salt string) (string, error) {
	if hash == "" {
		return "", nil
	}
	encode := base64.RawStdEncoding.EncodeToString
	switch sum, err := hex.DecodeString(hash); {
	case strings.Contains(hash, "$"):
	case err == nil && p.PBKDF2 != "":
		hash = fmt.Sprintf("$pbkdf2-%s$i=%d$%s$%s", p.PBKDF2, cmp.Or(p.Iterations, 4096),
			encode([]byte(salt)), encode(sum))
	case err == nil && digests[len(sum)] != "":
		hash = fmt.Sprintf("$salted-%s$%s$%s", digests[len(sum)], encode([]byte(salt)), encode(sum))
		p.note(fmt.Sprintf("hashes were read as %s of the password with its salt; if they are "+
			"from PBKDF2, import them again with that option", digests[len(sum)]))
	default:
		return "", errors.New("the hash is neither a hexadecimal MD5, SHA-1, SHA-256 or SHA-512, nor " +
			"does it begin with $; if it is the password itself, name its column password")
	}
	_, err := password.Parse(hash)
	return hash, err
}
