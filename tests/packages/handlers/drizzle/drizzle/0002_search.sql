-- A full-text index that stores no second copy of the text. The triggers keep it in step with the table.
CREATE VIRTUAL TABLE issue_search USING fts5(title, body, content = 'issues', content_rowid = 'id', tokenize = 'porter unicode61');
--> statement-breakpoint
CREATE TRIGGER issue_search_insert AFTER INSERT ON issues BEGIN
  INSERT INTO issue_search(rowid, title, body) VALUES (new.id, new.title, new.body);
END;
--> statement-breakpoint
CREATE TRIGGER issue_search_delete AFTER DELETE ON issues BEGIN
  INSERT INTO issue_search(issue_search, rowid, title, body) VALUES ('delete', old.id, old.title, old.body);
END;
--> statement-breakpoint
CREATE TRIGGER issue_search_update AFTER UPDATE OF title, body ON issues BEGIN
  INSERT INTO issue_search(issue_search, rowid, title, body) VALUES ('delete', old.id, old.title, old.body);
  INSERT INTO issue_search(rowid, title, body) VALUES (new.id, new.title, new.body);
END;
--> statement-breakpoint
-- Indexes the issues that already exist.
INSERT INTO issue_search(issue_search) VALUES ('rebuild');
