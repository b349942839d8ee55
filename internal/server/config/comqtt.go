package config

import (
	"cmp"
	"net"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/broker/backpressure"
)

// This file translates comqtt's keys, and the files that they name, into named sources and
// bridges and the name of a store. The program knows only those.

// storageWords are the values of storage, in the order of the numbers of storage-way.
var storageWords = []string{"memory", "disk", "badger", "redis"}

// storage sets Storage from whichever of storage, storage-way and storage-url decides.
func (v *validator) storage() {
	l := v.l
	v.oneOf("storage-way", l.StorageWay, 0, len(storageWords)-1)
	v.secret("storage-url", &l.StorageURL, "storage-url-file", l.StorageURLFile)
	word := strings.ToLower(l.StorageURL)
	if slices.Contains(storageWords, word) || word == "bolt" { // -storage disk
		l.Storage = word
		l.StorageURL = ""
		l.origins["storage"] = l.origins["storage-url"]
		delete(l.origins, "storage-url")
	}
	if l.Storage == "bolt" {
		v.bad("storage", "the name bolt was removed; write disk, which opens the same data")
		return
	}
	v.word("storage", l.Storage, storageWords...)
	key := "storage"
	name, way := precedence(l.origins["storage"]), precedence(l.origins["storage-way"])
	switch {
	case way == fromDefault, way < name:
	case way == name:
		v.bad("storage-way", "%s is set too; set only that", v.givenBy("storage"))
	case l.StorageWay >= 0 && l.StorageWay < len(storageWords):
		key = "storage-way"
		l.Storage = storageWords[l.StorageWay]
	}
	if l.StorageURL == "" {
		return
	}
	if v.given(key) && l.Storage != "redis" {
		v.bad(key, "%s contradicts %s, which implies redis; set only one of them", l.Storage,
			l.GivenBy("storage-url"))
	}
	l.Storage = "redis"
}

// storageGiven reports whether the kind of store was chosen by its name or its number.
func (l *Loaded) storageGiven() bool { return l.Given("storage") || l.Given("storage-way") }

// isSource reports whether the section auth has users or rules.
func (a *Auth) isSource() bool { return !a.AcceptsAll() || a.ACLFile != "" }

// AllSources returns the sources in the file, followed by [Default] and [Anonymous]. It reads the
// file of auth.conf-path.
func (l *Loaded) AllSources() ([]Named, error) {
	all := slices.Clone(l.Sources)
	if l.Auth.isSource() {
		s, err := l.authSource()
		if err != nil {
			return nil, err
		}
		n := newNamed("sources", Default, s)
		if l.Auth.Way != 0 {
			n.Blacklist = l.Auth.BlacklistPath
		}
		all = append(all, n)
	}
	if find(all, Anonymous) == nil {
		all = append(all, newNamed("sources", Anonymous, withDefaults[AnonymousSource]()))
	}
	return withTLSFiles(all), nil
}

// AllBridges returns the bridges in the file, followed by that of bridge-path, whose file it reads.
func (l *Loaded) AllBridges() ([]Named, error) {
	all := slices.Clone(l.Bridges)
	read, err := l.Bridge()
	if err != nil {
		return nil, err
	}
	switch f := read.(type) {
	case *BridgeKafka:
		all = append(all, newNamed("bridges", "kafka", f.inWords()))
	case *BridgeWebhook:
		all = append(all, newNamed("bridges", "webhook", f))
	}
	return withTLSFiles(all), nil
}

// refusingBridges checks the names in limits.refuse-when-full and limits.drop-when-full.
func (v *validator) refusingBridges() {
	l := v.l
	comqtt := map[int]string{BridgeToKafka: "kafka", BridgeToWebhook: "webhook"}[l.BridgeWay]
	isBridge := func(name string) bool {
		return name != "" && (name == "shoal.rules" || name == comqtt || find(l.Bridges, name) != nil)
	}
	const noBridge = "there is no bridge %q; write a name that is below bridges, or shoal.rules"
	for _, name := range l.Limits.RefuseWhenFull {
		if backpressure.IsName(name) {
			if err := backpressure.CheckName(name); err != nil {
				v.bad("limits.refuse-when-full", "%q: %v", name, err)
			}
		} else if !isBridge(name) {
			v.bad("limits.refuse-when-full", noBridge+"; %s", name, backpressure.NameUsage)
		}
	}
	for _, name := range l.Limits.DropWhenFull {
		if !isBridge(name) {
			v.bad("limits.drop-when-full", noBridge, name)
		}
	}
}

// comqttBridge checks bridge-way, whose bridge has the name of its type.
func (v *validator) comqttBridge() {
	l := v.l
	v.oneOf("bridge-way", l.BridgeWay, BridgeNone, BridgeToWebhook)
	v.needs("bridge-way", l.BridgeWay != BridgeNone, "1 or 2", "bridge-path")
	if l.BridgeWay != BridgeNone && l.BridgePath == "" {
		v.bad("bridge-way", "the configuration file of the bridge is missing; set bridge-path")
	}
	name := map[int]string{BridgeToKafka: "kafka", BridgeToWebhook: "webhook"}[l.BridgeWay]
	if find(l.Bridges, name) != nil {
		v.bad("bridges."+name, "the bridge of %s has this name; choose another", v.givenBy("bridge-way"))
	}
}

func newNamed(section, name string, s Settings) Named {
	n := Named{Name: name, Settings: s}
	for _, t := range types[section] {
		if t.settings == reflect.TypeOf(s).Elem() {
			n.Type = t.name
		}
	}
	return n
}

func withDefaults[T any]() *T {
	t := new(T)
	setDefaults(reflect.ValueOf(t).Elem())
	return t
}

func (l *Loaded) authSource() (Settings, error) {
	a := &l.Auth
	switch {
	case a.AcceptsAll():
		s := withDefaults[AnonymousSource]()
		s.ACLFile = a.ACLFile
		s.TrustUserNames = true
		return s, nil
	case a.PasswordFile != "":
		return &MosquittoSource{a.PasswordFile, a.ACLFile, a.AllowAnonymous, a.StrictACLFile}, nil
	case a.Datasource == DatasourceFile:
		return &FileSource{a.ConfPath, a.FilterOnDelivery}, nil
	}
	read, err := l.Datasource()
	if err != nil {
		return nil, err
	}
	switch f := read.(type) {
	case *AuthRedis:
		return f.inWords(a), nil
	case *AuthSQL:
		return f.inWords(a), nil
	case *AuthHTTP:
		return f.inWords(a), nil
	}
	return new(LedgerSource), nil // there is only a blacklist
}

// database returns the settings with which comqtt uses a datasource: of several rules that match,
// the longest decides.
func (a *Auth) database(authMode, aclMode, hash int, hashKey string) Database {
	modes := []string{"anyone", "user-name", "client-id"}
	d := withDefaults[Database]()
	d.Names = Names{modes[authMode], modes[aclMode]}
	d.PasswordHash = hashWords[hash]
	d.HashKey = hashKey
	d.Order = "longest-wins"
	d.FilterOnDelivery = a.FilterOnDelivery
	d.Recheck = a.Recheck
	return *d
}

func (f *AuthRedis) inWords(a *Auth) Settings {
	s := &RedisSource{
		Database: a.database(f.AuthMode, f.ACLMode, f.PasswordHash, f.HashKey),
		UsersKey: f.AuthPrefix, RulesKey: f.ACLPrefix,
	}
	o := f.RedisOptions
	u := url.URL{Scheme: "redis", Host: o.Addr, Path: "/" + strconv.Itoa(o.DB)}
	if o.Username != "" || o.Password != "" {
		u.User = url.UserPassword(o.Username, o.Password)
	}
	s.URL = u.String()
	return s
}

func (f *AuthSQL) inWords(a *Auth) Settings {
	d := &f.DSN
	s := SQL{
		Database:    a.database(f.AuthMode, f.ACLMode, f.Auth.PasswordHash, f.Auth.HashKey),
		Connections: d.MaxOpenConns, Idle: d.MaxIdleConns, UserTable: f.Auth, RuleTable: f.ACL,
	}
	query := make(url.Values)
	address := func(scheme, port string) string {
		u := url.URL{
			Scheme: scheme, User: url.UserPassword(d.LoginName, d.LoginPassword),
			Path: "/" + d.Schema, RawQuery: query.Encode(),
		}
		if !d.isSocket() {
			u.Host = net.JoinHostPort(d.Host, port)
		}
		return u.String()
	}
	set := func(name, value string, wanted bool) {
		if wanted {
			query.Set(name, value)
		}
	}
	if a.Datasource == DatasourceMySQL {
		set("charset", d.Charset, d.Charset != "")
		set("socket", d.Host, d.isSocket())
		s.URL = address("mysql", strconv.Itoa(cmp.Or(d.Port, 3306)))
		return &MySQLSource{s}
	}
	port := strconv.Itoa(cmp.Or(d.Port, 5432))
	set("sslmode", d.SSLMode, d.SSLMode != "")
	set("host", d.Host, d.isSocket())
	set("port", port, d.isSocket())
	s.URL = address("postgres", port)
	return &PostgresSource{s}
}

func (f *AuthHTTP) inWords(a *Auth) Settings {
	d := a.database(f.AuthMode, f.ACLMode, 0, "")
	s := &HTTPSource{
		AuthURL: f.AuthURL, ACLURL: f.ACLURL, ReviewURL: f.ReviewURL, ExistsURL: f.ExistsURL,
		Method: f.Method,
		Form:   !strings.EqualFold(f.Method, http.MethodGet) && f.ContentType != "application/json",
		Names:  d.Names, Rights: d.Rights, Lookups: d.Lookups, Comqtt: true,
	}
	if f.TLSEnable || f.TLSCA != "" {
		s.ClientTLS = ClientTLS{f.TLSCA, f.TLSCert, f.TLSKey}
	}
	return s
}

func (f *BridgeKafka) inWords() Settings {
	k := &f.Kafka
	return &KafkaBridge{
		KafkaClient: k.KafkaClient, Acks: ackWords[k.RequiredAcks+1],
		Compression: compressionWords[k.Compression], Partitioner: partitionerWords[k.Balancer],
		Timeout:     time.Duration(k.WriteTimeout) * time.Second,
		EventsTopic: k.Topic, EventFilters: f.Rules.Filters, Out: f.Out, In: f.In,
		PublishEvents: k.Topic != "", PublishWaits: !k.Async, PublishTopics: f.Rules.Topics,
		Comqtt: k.Format == "comqtt",
	}
}
