package file

import "github.com/shoalmq/shoal/auth/internal/userfile"

// ParseUsers parses a users file.
func ParseUsers(data []byte) error {
	_, err := parseUsers("fuzz", data)
	return err
}

// ParseLedger parses a ledger and uses it for some decisions.
func ParseLedger(data []byte) error {
	_, err := parseLedger("fuzz", data, false)
	return err
}

// ParseMosquitto parses a password_file and an acl_file.
func ParseMosquitto(passwords, rules []byte) error {
	users, _ := userfile.ParseMosquittoPasswords(passwords)
	if _, _, err := userfile.LoadMosquittoACL("fuzz", rules); err != nil {
		return err
	}
	m, err := userfile.ParseMosquittoACL("fuzz", rules)
	if err != nil {
		return err
	}
	return (&contents{users: usersByName(users), mosquitto: m}).compileStrictly()
}
