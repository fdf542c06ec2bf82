package routing

import (
	"encoding/json"
	"reflect"
	"testing"
)

// sample returns a Config with entries of every kind. Those with the key "changed" or 2 depend on the version, and one host
// has the version as its name.
func sample(version string) Config {
	return Config{
		Options:  Options{Zone: version},
		Hosts:    map[string]*Host{"kept": {Routes: []*Route{{Path: "/"}}}, "changed": {Managed: version}, version: {}},
		Backends: map[string]*Backend{"kept": {}, "changed": {Endpoints: []string{version}}},
		KeyPairs: map[string]*KeyPair{"kept": {}, "changed": {Key: version}},
		Ports:    map[uint16]*Port{1: {}, 2: {BackendKeyPair: version}},
		Names:    map[string]*ZoneName{"kept": {}, version: {}},
	}
}

func TestUpdateCarriesTheDifference(t *testing.T) {
	from, to := sample("old"), sample("new")
	line, err := json.Marshal(Diff(from, to))
	if err != nil {
		t.Fatal(err)
	}
	var u Update
	if err := json.Unmarshal(line, &u); err != nil {
		t.Fatal(err)
	}
	got := from.Apply(u)
	if !reflect.DeepEqual(got, to) {
		t.Errorf("the update %s gives %+v, want %+v", line, got, to)
	}
	if got.Hosts["kept"] != from.Hosts["kept"] {
		t.Error("an unchanged host has another pointer")
	}
	if !reflect.DeepEqual(from, sample("old")) {
		t.Error("Apply has modified its receiver")
	}
}

func TestOnlyEqualConfigsHaveAnEmptyDiff(t *testing.T) {
	c := sample("a")
	if u := Diff(c, sample("a")); !u.Empty() {
		t.Errorf("equal Configs differ by %+v", u)
	}
	for _, part := range []Config{
		{Options: c.Options}, {Hosts: c.Hosts}, {Backends: c.Backends}, {KeyPairs: c.KeyPairs}, {Ports: c.Ports}, {Names: c.Names},
	} {
		if Diff(part, Config{}).Empty() {
			t.Errorf("the removal of %+v is an empty update", part)
		}
	}
}

func TestFullUpdateReplacesEverything(t *testing.T) {
	u := Update{Full: true}
	if got := sample("a").Apply(u); u.Empty() || !reflect.DeepEqual(got, Config{}) {
		t.Errorf("Empty is %v, and %+v remains", u.Empty(), got)
	}
}

func TestRouteOfANewerVersionIsUnavailable(t *testing.T) {
	for text, unavailable := range map[string]bool{
		`{"path": "/a"}`: false, `{"path": "/a", "login": {}}`: true, `{"path": "/a", "basicAuth": {"group": "x"}}`: true,
	} {
		var r Route
		if err := json.Unmarshal([]byte(text), &r); err != nil || r.Path != "/a" || (r.Unavailable != "") != unavailable {
			t.Errorf("%s: path %q, Unavailable %q, error %v; want unavailable: %v", text, r.Path, r.Unavailable, err, unavailable)
		}
	}
}
