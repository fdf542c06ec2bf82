package messages

import "testing"

func TestMissingDisk(t *testing.T) {
	for _, want := range []MissingDisk{{MountPoint: "/mnt/usb"}, {MountPoint: `/a "b"`, ByUnit: true}} {
		if got, ok := ParseMissingDisk(want.Error() + "\nanother error"); got != want || !ok {
			t.Errorf("got %#v, %v; want %#v", got, ok, want)
		}
		if got, ok := ParseMissingDisk("a tenant's text: " + want.Error()); ok {
			t.Errorf("found %#v in the middle of a message", got)
		}
	}
}

func TestMissingData(t *testing.T) {
	const message = `MountVolume.MountDevice failed for volume "photos": ` + MissingData + ": check the disk"
	if got, ok := ParseMissingData(message); got != "photos" || !ok {
		t.Errorf("got %q, %v; want photos", got, ok)
	}
	if got, ok := ParseMissingData("a tenant's text: " + message); ok {
		t.Errorf("found %q in the middle of a message", got)
	}
}
