package rowdigest

// Large objects are compared and copied as two tables.
const (
	// PagesTable has their contents. It is the same on all nodes as it is.
	PagesTable = "pg_catalog.pg_largeobject"
	// ObjectsTable has a row for each. It names roles by OID, so ObjectColumns stand for its columns.
	ObjectsTable = "pg_catalog.pg_largeobject_metadata"
)

// Column is a computed column, for a query that calls its table t.
type Column struct{ Name, Value string }

// ObjectColumns is all that an object has besides its content. The first is the key. The others are texts, or NULL; notes is a JSON array
// of the comment and the security labels.
var ObjectColumns = []Column{
	{"oid", "t.oid"},
	{"owner", "pg_catalog.pg_get_userbyid(t.lomowner)::pg_catalog.text"},
	{"acl", "t.lomacl::pg_catalog.text"},
	{"notes", `(SELECT pg_catalog.jsonb_agg(n ORDER BY n.provider)::pg_catalog.text FROM (
		SELECT NULL::pg_catalog.text AS provider, d.description AS note FROM pg_catalog.pg_description d WHERE d.objoid = t.oid AND d.classoid = 2613
		UNION ALL SELECT l.provider, l.label FROM pg_catalog.pg_seclabel l WHERE l.objoid = t.oid AND l.classoid = 2613) n)`},
}

// ObjectList is the select list of ObjectColumns.
func ObjectList() (list string) {
	for i, c := range ObjectColumns {
		if i > 0 {
			list += ", "
		}
		list += c.Value + " AS " + c.Name
	}
	return list
}
