package quorate

// The names and tables of this host's zones.

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"
)

const helsinkiRule = "EET-2EEST,M3.5.0/3,M10.5.0/4"

var testZones = hostZones{at: time.Date(2026, 7, 1, 0, 0, 0, 0, time.UTC)}

func TestANameAndItsRuleGiveTheSameTable(t *testing.T) {
	table := testZones.Find("Europe/Helsinki")
	if !reflect.DeepEqual(table, testZones.Find(helsinkiRule)) || table.First != 10800 || table.Transitions[1] != [2]int64{1774746000, 10800} || len(table.Transitions) != 22 {
		t.Errorf("got %v and %v", table, testZones.Find(helsinkiRule))
	}
	for _, name := range []string{"Mars/Olympus", "Local", "EET-2EEST,M13", "../etc"} {
		if table := testZones.Find(name); table != nil {
			t.Errorf("%s: got %v", name, table)
		}
	}
}

func TestTheOwnZoneHasANameThatAgreesWithTheClock(t *testing.T) {
	directory := t.TempDir()
	// linkedTo returns Helsinki's zone as the time package loads it from a link to a file.
	linkedTo := func(name string) *time.Location {
		file, link := filepath.Join(directory, name), filepath.Join(t.TempDir(), "localtime")
		check(t, os.MkdirAll(filepath.Dir(file), 0o700), nil)
		check(t, os.WriteFile(file, zoneFileOf(helsinkiRule), 0o600), nil)
		check(t, os.Symlink(file, link), nil)
		location, err := time.LoadLocationFromTZData(link, zoneFileOf(helsinkiRule))
		check(t, err, nil)
		return location
	}
	tokyo, _ := time.LoadLocation("Asia/Tokyo")
	unnamed, _ := time.LoadLocationFromTZData("unnamed", zoneFileOf(helsinkiRule))
	for local, want := range map[*time.Location]string{
		time.UTC:                             "UTC",
		tokyo:                                "Asia/Tokyo",
		linkedTo("zoneinfo/Europe/Helsinki"): "Europe/Helsinki",
		linkedTo("zoneinfo/Etc/UTC"):         helsinkiRule,
		linkedTo("copy"):                     helsinkiRule,
		time.FixedZone("mine", 19800):        "<+0530>-5:30",
		time.FixedZone("UTC", -3600):         "<-0100>1:00",
		unnamed:                              "Local",
	} {
		zones := hostZones{testZones.at, local}
		name, table := zones.Own()
		if _, offset := zones.at.In(local).Zone(); name != want || table.At(zones.at.Unix()) != int64(offset) {
			t.Errorf("%s: got %s, %v", local, name, table)
		}
	}
}
