package op

// versionOperable is format.VersionOperable, which brought KindSet.
const versionOperable uint8 = 3

// VersionFourth is format.VersionFourth, for packages that may not import
// format. A layout or a rule of Apply that it has added is used only while
// Settings.Version is at least this.
const VersionFourth uint8 = 4

// VersionFifth is format.VersionFifth, likewise.
const VersionFifth uint8 = 5

// VersionSixth is format.VersionSixth, likewise.
const VersionSixth uint8 = 6

// VersionSeventh is format.VersionSeventh, likewise.
const VersionSeventh uint8 = 7

// VersionEighth is format.VersionEighth, likewise.
const VersionEighth uint8 = 8

// VersionNinth is format.VersionNinth, likewise.
const VersionNinth uint8 = 9

// VersionTenth is format.VersionTenth, likewise.
const VersionTenth uint8 = 10

// VersionEleventh is format.VersionEleventh, likewise.
const VersionEleventh uint8 = 11
