package builtin

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/internal/base/redact"
)

const emqxDefault = "what no rule allows is refused here, while EMQX may allow it by default or " +
	"by its acl.conf"

// readEMQXList reads a list of EMQX 5, which is valid JSON and starts in the given line. Each entry
// is a user with the columns of a CSV file, or has the rules of a user.
func (p *plan) readEMQXList(data []byte, line int) {
	d := json.NewDecoder(bytes.NewReader(data))
	_, _ = d.Token() // the bracket
	for counted := 0; d.More(); {
		var entry json.RawMessage
		_ = d.Decode(&entry) // it is valid
		start := int(d.InputOffset()) - len(entry)
		line += bytes.Count(data[counted:start], []byte("\n"))
		counted = start
		if err := p.readEMQXEntry(line, entry); err != nil {
			p.wrong(line, "%v", err)
		}
	}
	p.addForeignPolicy(nil, nil)
}

func (p *plan) readEMQXEntry(line int, entry []byte) error {
	var values map[string]json.RawMessage
	if json.Unmarshal(entry, &values) != nil || values == nil {
		return errors.New("each entry of the list must be an object")
	}
	if bytes.HasPrefix(values["rules"], []byte("[")) {
		return p.readEMQXRules(line, entry)
	}
	row := make(map[string]string)
	columns := make(map[string]bool)
	for _, key := range slices.Sorted(maps.Keys(values)) {
		column := columnOf(key)
		value := values[key]
		var cell string
		switch {
		case column == "" && p.IgnoreUnknownColumns, key == "namespace" && string(value) == "null":
			continue
		case column == "":
			return fmt.Errorf("the key %.100q is unknown; have unknown columns ignored, or remove it",
				redact.Word(key))
		case columns[column]:
			return fmt.Errorf("%s is there twice", column)
		case value[0] == '[' || value[0] == '{':
			return fmt.Errorf("%s must be a single value", column)
		case json.Unmarshal(value, &cell) != nil: // a number or a truth value
			cell = string(value)
		}
		row[column] = cell
		columns[column] = true
	}
	return p.addRow(line, columns, row)
}

// emqxRule is a rule of the built-in database of EMQX 5.
type emqxRule struct {
	Topic, Permission, Action string
	QoS                       []int
	Retain                    any // true, false or "all"
}

var emqxActions = map[string]string{
	"publish": "publish", "subscribe": "subscribe", "all": "both",
	"pub": "publish", "sub": "subscribe", "pubsub": "both",
}

// rules converts a rule whose topic has the placeholders of package acl.
func (e emqxRule) rules() ([]acl.Rule, error) {
	s := acl.Spec{Topic: e.Topic, QoS: e.QoS}
	if exact, ok := strings.CutPrefix(e.Topic, "eq "); ok {
		if strings.ContainsAny(exact, "+#%") {
			return nil, fmt.Errorf("%.100q has no equivalent; remove the rule, or its eq", e.Topic)
		}
		s.Topic = exact
	}
	if retain, ok := e.Retain.(bool); ok {
		s.Retain = &retain
	}
	action := cmp.Or(emqxActions[e.Action], e.Action)
	switch e.Permission {
	case "allow":
		s.Allow = action
	case "deny":
		s.Deny = action
	}
	return s.Rules()
}

// The placeholders of EMQX 5 and of EMQX 4.
var (
	emqxPlaceholders  = strings.NewReplacer("%", "%%", "${username}", "%u", "${clientid}", "%c")
	olderPlaceholders = strings.NewReplacer("%u", "%u", "%c", "%c", "%", "%%")
)

func (p *plan) readEMQXRules(line int, entry []byte) error {
	var user struct {
		UserName string
		Rules    []emqxRule
	}
	d := json.NewDecoder(bytes.NewReader(entry))
	d.DisallowUnknownFields() // each of them would restrict a rule
	if err := d.Decode(&user); err != nil {
		return fmt.Errorf("only a username with rules of topic, permission, action, qos and "+
			"retain can be imported: %w", err)
	}
	var rules []acl.Rule
	for _, e := range user.Rules {
		e.Topic = emqxPlaceholders.Replace(e.Topic)
		converted, err := e.rules()
		if err != nil {
			return err
		}
		rules = append(rules, converted...)
	}
	p.note(emqxDefault)
	p.warnOfTypos(line, rules)
	if p.deniesByDefault {
		rules = p.withoutFinalDenial(rules)
	} else {
		p.policyAllows = true // EMQX has the rules for all in another list
		rules = p.firstMatch(rules)
	}
	p.addRules(userPrefix+user.UserName, line, func(r *record) { r.rules = rules })
	return nil
}

// emqxExport is what "emqx_ctl data export" of EMQX 4.3 and 4.4 writes. Its key users has those of
// the dashboard.
type emqxExport struct {
	Users      []emqxExportedUser `json:"auth_mnesia"`
	OlderUsers []emqxExportedUser `json:"auth_username"`
	Rules      []emqxExportedRule `json:"acl_mnesia"`
	Bans       []emqxExportedBan  `json:"blacklist"`
	Version    any
}

// isTooOld reports whether the export has users or rules in the form of EMQX 4.2 and earlier.
func (e *emqxExport) isTooOld() bool {
	version := fmt.Sprint(e.Version) + "."
	older := slices.ContainsFunc([]string{"4.0.", "4.1.", "4.2."}, func(prefix string) bool {
		return strings.HasPrefix(version, prefix)
	})
	return older &&
		(slices.ContainsFunc(e.Rules, func(r emqxExportedRule) bool { return r.Type == "" }) ||
			slices.ContainsFunc(e.Users, func(u emqxExportedUser) bool { return u.Type == "" }))
}

type emqxExportedBan struct {
	Who   map[string]any // by username, clientid or peerhost
	Until any            // in Unix seconds, if the ban ends
}

// bannedUsers returns the users of the export that are banned now. It refuses the bans of ClientIDs
// and addresses, which would be lost.
func (p *plan) bannedUsers(export *emqxExport) map[string]bool {
	isUser := make(map[string]bool)
	for _, u := range slices.Concat(export.Users, export.OlderUsers) {
		if u.Type != "clientid" {
			isUser[cmp.Or(u.Login, u.UserName)] = true
		}
	}
	banned := make(map[string]bool)
	for _, ban := range export.Bans {
		if until, ends := ban.Until.(float64); ends && until < float64(time.Now().Unix()) {
			continue
		}
		for kind, who := range ban.Who {
			name := fmt.Sprint(who)
			if kind == "username" && isUser[name] {
				banned[name] = true
				p.noteOfFile("%.100q is disabled, because the blacklist bans it; enable the user when "+
					"the ban should end", name)
				continue
			}
			if kind == "username" {
				p.noteOfFile("the ban of the username %.100q was left out, like that user", name)
				continue
			}
			p.wrong(0, "the ban of the %.20s %.100q cannot be imported; add it with shoalctl bans add, "+
				"and remove it from the blacklist", kind, name)
		}
	}
	return banned
}

// noteOtherParts names the lists of an export that have entries, and are not imported.
func (p *plan) noteOtherParts(data []byte) {
	imported := []string{"auth_mnesia", "auth_username", "acl_mnesia", "blacklist"}
	var parts map[string]json.RawMessage
	_ = json.Unmarshal(data, &parts) // it is a valid object
	for _, name := range slices.Sorted(maps.Keys(parts)) {
		part := parts[name]
		hasEntries := part[0] == '[' && len(bytes.Trim(part, "[] \t\r\n")) > 0
		if hasEntries && !slices.Contains(imported, name) {
			p.noteOfFile("the part %.100q was left out; only the users of MQTT clients and their "+
				"access rules are imported", name)
		}
	}
}

type emqxExportedUser struct{ Login, UserName, Type, Password string }

type emqxExportedRule struct {
	Type, Topic, Action, Access string
	Name                        string  `json:"type_value"`
	CreatedAt                   float64 `json:"created_at"`
}

func (p *plan) readEMQXExport(data []byte) {
	var export emqxExport
	if !p.decodeJSON(data, &export) {
		return
	}
	if export.isTooOld() {
		p.wrong(0, "it is an export of EMQX %.20s, and only those of 4.3 and 4.4 can be read; import "+
			"it into EMQX 4.3, and export it from there", fmt.Sprint(export.Version))
		return
	}
	p.note(emqxDefault)
	p.noteOtherParts(data)
	banned := p.bannedUsers(&export)
	all, byUser := p.exportedRules(export.Rules)
	if p.deniesByDefault {
		all = withoutDenialOfAll(all)
	}
	for _, u := range slices.Concat(export.Users, export.OlderUsers) {
		name := cmp.Or(u.Login, u.UserName)
		if u.Type == "clientid" {
			p.noteOfFile("%.100q was left out, because it logs in by its ClientID", name)
			continue
		}
		hash, err := p.exportedHash(u.Password)
		if err != nil {
			p.wrong(0, "the user %.100q: %v", name, err)
			continue
		}
		rules := byUser[name]
		if p.deniesByDefault && !allowsAny(all) {
			rules = p.withoutFinalDenial(rules)
		}
		p.policyAllows = true
		p.firstMatch(slices.Concat(rules, all)) // its rules may be exceptions to those for all
		p.add(userPrefix+name, 0, func(r *record) {
			r.hash = hash
			r.rules = rules
			r.disabled = r.disabled || banned[name]
		})
	}
	p.addForeignPolicy(all, nil)
}

// exportedHash converts four bytes of salt and a hexadecimal digest of the salt and the password,
// which are in base64 together. A password from EMQX's configuration has no salt.
func (p *plan) exportedHash(text string) (string, error) {
	stored, err := base64.StdEncoding.DecodeString(text)
	for _, salt := range []int{4, 0} {
		if err == nil && len(stored) > salt && isDigest(string(stored[salt:])) {
			return p.hashOf(string(stored[salt:]), string(stored[:salt]))
		}
	}
	return "", errors.New("its password is no MD5, SHA-1, SHA-256 or SHA-512 as EMQX 4.3 exports it")
}

// exportedRules returns the rules for all clients, and those of each user. The newest comes first,
// as in EMQX.
func (p *plan) exportedRules(list []emqxExportedRule,
) (all []acl.Rule, byUser map[string][]acl.Rule) {
	slices.SortStableFunc(list, func(a, b emqxExportedRule) int {
		return cmp.Compare(b.CreatedAt, a.CreatedAt)
	})
	byUser = make(map[string][]acl.Rule)
	for _, e := range list {
		rules, err := emqxRule{
			Topic: olderPlaceholders.Replace(e.Topic), Permission: e.Access, Action: e.Action,
		}.rules()
		p.warnOfTypos(0, rules)
		switch {
		case e.Type == "clientid" && e.Access == "allow":
			p.noteOfFile("the rules for the ClientID %.100q were left out", e.Name)
		case e.Type == "clientid":
			p.wrong(0, "a rule denies something to the ClientID %.100q; give it to a user", e.Name)
		case err != nil:
			p.wrong(0, "the rule for %.100q: %v", e.Topic, err)
		case e.Type == "all":
			all = append(all, rules...)
		case e.Type == "username":
			byUser[e.Name] = append(byUser[e.Name], rules...)
		default:
			p.wrong(0, "the rule for %.100q has the unknown type %.100q", e.Topic, e.Type)
		}
	}
	return all, byUser
}

// withoutDenialOfAll removes "deny #" from the end of the rules for all. It is the default, and in
// the policy it would win over the rules of every user.
func withoutDenialOfAll(rules []acl.Rule) []acl.Rule {
	for len(rules) > 0 {
		last := rules[len(rules)-1]
		if last.Effect != acl.Deny || last.Filter != "#" {
			break
		}
		rules = rules[:len(rules)-1]
	}
	return rules
}
