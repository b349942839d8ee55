package builtin

import (
	"cmp"
	"encoding/base64"
	"encoding/csv"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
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
	tenantColumn    = "tenant"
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
	"passwordsalt": saltColumn, "tenant": tenantColumn,
	"namespace": tenantColumn, // as EMQX calls it
	"networks":  networksColumn, "network": networksColumn, "connections": "connections",
	"messagespersecond": "messages_per_second", "bytespersecond": "bytes_per_second",
	"queuedmessages": "queued_messages", "queuedbytes": "queued_bytes",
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

func newCSVReader(text io.Reader, comma rune) *csv.Reader {
	r := csv.NewReader(text)
	r.Comma = comma
	r.FieldsPerRecord = -1
	return r
}

// findHeader returns the separator of the cells, the number of lines before the headings, which may
// have a title, and the number of known headings.
// A title such as "User" counts only if no row has more headings.
func findHeader(text string) (comma rune, skip, most int) {
	line := 0
	for rest := text[:min(len(text), 1<<18)]; rest != "" && line < 20 && most < 2; line++ {
		for _, c := range ",;\t|" {
			r := newCSVReader(strings.NewReader(rest), c)
			r.LazyQuotes = true
			cells, _ := r.Read() // what cannot be read has no headings
			for i := range cells {
				cells[i] = columnOf(cells[i])
			}
			cells = slices.DeleteFunc(cells, func(column string) bool { return column == "" })
			if len(cells) > most && slices.Contains(cells, nameColumn) {
				most = len(cells)
				comma = c
				skip = line
			}
		}
		_, rest, _ = strings.Cut(rest, "\n")
	}
	return comma, skip, most
}

// maxRow limits the bytes of a row, because each of its cells takes memory, even an empty one.
const maxRow = 2 * maxRecordSize

// header has the column of each cell, which is "" for one without a heading, and all columns.
type header struct {
	columns []string
	has     map[string]bool
}

func (p *plan) readCSV(text string) {
	comma, skip, known := findHeader(text)
	if known == 0 {
		p.wrong(0, "it is neither a users file in YAML, nor a password or ACL file of mosquitto, nor "+
			"CSV with a row of headings such as name,password,groups")
		return
	}
	text = p.skipAboveHeadings(text, skip)
	limited := &io.LimitedReader{R: strings.NewReader(text)}
	r := newCSVReader(limited, comma)
	// Whoever types a space behind each separator of the headings does so in the rows too.
	first, _, _ := strings.Cut(text, "\n")
	r.TrimLeadingSpace = comma != '\t' && strings.ContainsRune(first, comma) &&
		strings.Count(first, string(comma)) == strings.Count(first, string(comma)+" ")
	var headings []string
	var h *header
	for line := 0; ; {
		limited.N = maxRow
		cells, err := r.Read()
		if limited.N == 0 {
			p.wrong(skip+line+1, "the row has more than %d MiB, or a quotation mark is not closed",
				maxRow>>20)
			return
		}
		if wrong, ok := errors.AsType[*csv.ParseError](err); ok {
			p.wrong(skip+wrong.StartLine, "a quotation mark is misplaced or not closed; a cell with "+
				"one must be in quotes, and have it doubled")
			if h == nil {
				return
			}
			continue
		} else if errors.Is(err, io.EOF) {
			return
		}
		line, _ = r.FieldPos(0)
		switch all := strings.Join(cells, ""); {
		case textfile.CheckLine(all) != nil:
			p.wrong(skip+line, `the line is not in UTF-8; save the file as "CSV UTF-8"`)
			return
		case strings.TrimSpace(all) == "", decoration.MatchString(all), slices.Equal(cells, headings):
		case h == nil:
			headings = cells
			h = p.readHeadings(skip+line, cells)
			if h == nil {
				return
			}
		default:
			if err := p.readRow(skip+line, h, cells); err != nil {
				p.wrong(skip+line, "%v", err)
			}
		}
	}
}

// skipAboveHeadings returns the text after its first lines, with a note unless those are empty. The
// note does not quote them, because they may have passwords.
func (p *plan) skipAboveHeadings(text string, lines int) string {
	var skipped []int
	for i := range lines {
		var line string
		line, text, _ = strings.Cut(text, "\n")
		if strings.Trim(line, ",;|\" \t\r") != "" {
			skipped = append(skipped, i+1)
		}
	}
	if len(skipped) > 0 {
		p.noteOfFile("line %d was taken for the headings, and what is above it was skipped (%s); if "+
			"those are users, put a row of headings first", lines+1, namedLines(skipped))
	}
	return text
}

// namedLines returns the numbers of the first lines as a text.
func namedLines(lines []int) string {
	const most = 20
	var numbers []string
	for _, line := range lines[:min(len(lines), most)] {
		numbers = append(numbers, strconv.Itoa(line))
	}
	text := strings.Join(numbers, ", ")
	switch {
	case len(lines) == 1:
		return "line " + text
	case len(lines) > most:
		text += fmt.Sprintf(" and %d more", len(lines)-most)
	}
	return "lines " + text
}

// noteTenantless adds a note if the file that was read gives only some of its users a tenant.
func (p *plan) noteTenantless() {
	if p.hasTenant && len(p.tenantless) > 0 {
		p.noteOfFile("some users have no tenant (%s), so they share their topics with all others "+
			"that have none; if a spreadsheet has merged cells, write the tenant into each row",
			namedLines(p.tenantless))
	}
	p.hasTenant = false
	p.tenantless = nil
}

// readHeadings returns nil if there is a mistake.
func (p *plan) readHeadings(line int, cells []string) *header {
	var columns []string
	has := make(map[string]bool)
	for _, heading := range cells {
		switch column := columnOf(heading); {
		case column == "" && p.IgnoreUnknownColumns && strings.TrimSpace(heading) != "":
			columns = append(columns, ignoredColumn)
		case column == "" && strings.TrimSpace(heading) != "":
			p.wrong(line, "the column %.100q is unknown; have unknown columns ignored, or name "+
				"it name, password, password_hash, salt, groups, rules, tenant, mount_point, superuser, "+
				"disabled, %s or attribute.NAME", redact.Word(heading),
				strings.Join(settingsColumns(), ", "))
		case column != "" && has[column]:
			p.wrong(line, "the column %s is there twice", column)
		default:
			columns = append(columns, column)
			has[column] = true
		}
	}
	if len(columns) < len(cells) {
		return nil
	}
	return &header{columns, has}
}

// rounded matches what a spreadsheet makes of a long number, such as an IMEI.
var rounded = regexp.MustCompile(`^\d[.,]\d+E\+\d\d$`)

// errorCell matches what a spreadsheet shows for a formula that fails, in many languages. It takes
// a text for a formula if that starts with =, + or -.
var errorCell = regexp.MustCompile(
	`^(#[¿¡]?\p{Lu}[\p{Lu}/0. ]{1,15}[?!]|#(N/[ABD]|NV|Н/Д|GETTING_DATA)|#{3,}|(Err|Fehler):5\d\d)$`)

// readRow adds the user in a row. Cells that are missing at its end are empty.
func (p *plan) readRow(line int, h *header, cells []string) error {
	if err := h.checkIsUser(cells); err != nil {
		return err
	}
	row := make(map[string]string)
	for i, cell := range cells {
		switch trimmed := strings.TrimSpace(cell); {
		case trimmed == "":
		case i >= len(h.columns) || h.columns[i] == "":
			return fmt.Errorf("cell %d has no heading; put a cell with a separator in quotes", i+1)
		case h.columns[i] == ignoredColumn:
		case rounded.MatchString(trimmed):
			return fmt.Errorf("a spreadsheet has rounded the number in the column %s; format the "+
				"column as text, and enter it again", h.columns[i])
		case errorCell.MatchString(trimmed):
			return fmt.Errorf("a spreadsheet has put an error such as #NAME? into the column %s; "+
				"format the column as text, and enter the value again", h.columns[i])
		case h.columns[i] != passwordColumn:
			row[h.columns[i]] = strings.Clone(fromText(trimmed)) // a cell keeps its row in memory
		case trimmed != cell:
			return errors.New("the password starts or ends with a space; remove that")
		default:
			row[passwordColumn] = strings.Clone(trimmed)
		}
	}
	return p.addRow(line, h.has, row)
}

// addRow adds the user with the cells in row. The other columns in has are empty.
func (p *plan) addRow(line int, has map[string]bool, row map[string]string) error {
	secret := row[passwordColumn]
	hash, err := p.hashOf(row[hashColumn], row[saltColumn])
	switch {
	case err != nil:
		return err
	case row[nameColumn] == "":
		return errors.New("the name is empty")
	case secret != "" && hash != "":
		return errors.New("there is both a password and a hash; leave one of them empty")
	case row[saltColumn] != "" && hash == "":
		return errors.New("there is a salt, but no hash; if the password is one, name its column " +
			"password_hash, and otherwise remove the salt")
	case secret != "" && p.RandomPasswords && utf8.RuneCountInString(secret) < shortestRandom:
		return fmt.Errorf("a random password must have at least %d characters", shortestRandom)
	case describedHash.MatchString(secret), isDigest(secret) && p.PBKDF2 != "":
		return errors.New("the password is a hash; name its column password_hash")
	case isDigest(secret) && !p.RandomPasswords:
		p.noteOfFile("passwords look like hexadecimal hashes, and were taken as they are; if they " +
			"are hashes, name their column password_hash")
	}
	u, err := userOfRow(row)
	if err != nil {
		return err
	}
	if u.Tenant == "" {
		p.tenantless = append(p.tenantless, line)
	} else {
		p.hasTenant = true
	}
	p.warnOfTypos(line, u.Rules)
	p.add(userPrefix+row[nameColumn], line, editOf(u, hash, has)).password = secret
	return nil
}

const shortestRandom = 16

// describedHash matches a hash that names its scheme, also one that package password does not know.
var describedHash = regexp.MustCompile(
	`^(\$[a-z0-9-]{1,16}\$[^$\s]*\$\S{20,}|\{[A-Z0-9-]+\}\S{20,}|(SCRAM-SHA-256|pbkdf2_sha\d+)\$\S+)$`)

// isDigest reports whether a text may be one of digests in hexadecimal.
func isDigest(text string) bool {
	sum, err := hex.DecodeString(text)
	return err == nil && digests[len(sum)] != ""
}

func userOfRow(row map[string]string) (*User, error) {
	settings, err := settingsOfRow(row)
	if err != nil {
		return nil, err
	}
	u := &User{
		Tenant: row[tenantColumn], MountPoint: row[mountColumn], Networks: settings.Networks,
		Limits: Limits(settings.Limits),
	}
	var errs [3]error
	u.Rules, errs[0] = ParseRules(row[rulesColumn])
	u.Superuser, errs[1] = switchOf(row, superuserColumn)
	u.Disabled, errs[2] = switchOf(row, disabledColumn)
	for _, name := range strings.FieldsFunc(row[groupsColumn], func(c rune) bool {
		return strings.ContainsRune(listSeparators, c)
	}) {
		name = strings.TrimSpace(name)
		if name != "" {
			u.Groups = append(u.Groups, name)
		}
	}
	for column, cell := range row {
		if name, ok := strings.CutPrefix(column, attributeColumn); ok {
			if u.Attributes == nil {
				u.Attributes = make(map[string]string)
			}
			u.Attributes[name] = cell
		}
	}
	return u, cmp.Or(errs[:]...)
}

// editOf returns a function that sets those fields of u for which the file has columns.
func editOf(u *User, hash string, has map[string]bool) func(*record) {
	return func(r *record) {
		r.hash = cmp.Or(hash, r.hash)
		if has[groupsColumn] {
			r.groups = u.Groups
		}
		if has[rulesColumn] {
			r.rules = u.Rules
		}
		if has[tenantColumn] {
			r.tenant = u.Tenant
		}
		if has[mountColumn] {
			r.mountPoint = u.MountPoint
		}
		if has[superuserColumn] {
			r.superuser = u.Superuser
		}
		if has[disabledColumn] {
			r.disabled = u.Disabled
		}
		r.editSettings(u, has)
		maps.DeleteFunc(r.attributes, func(name, _ string) bool {
			return has[attributeColumn+name]
		})
		for name, value := range u.Attributes {
			r.setAttribute(name, value)
		}
	}
}

// setAttribute removes the attribute if value is empty.
func (r *record) setAttribute(name, value string) {
	if r.attributes == nil {
		r.attributes = make(map[string]string)
	}
	r.attributes[name] = value
	if value == "" {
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
			"does it start with $; if it is the password itself, name its column password")
	}
	_, err := password.Parse(hash)
	return hash, err
}
