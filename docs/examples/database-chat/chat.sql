CREATE TABLE rooms (name text PRIMARY KEY, total integer NOT NULL DEFAULT 0);
CREATE TABLE messages (room text REFERENCES rooms, number integer, sender text NOT NULL, text text NOT NULL, PRIMARY KEY (room, number));
CREATE TABLE readings (reader text, room text REFERENCES rooms, number integer NOT NULL, PRIMARY KEY (reader, room));
INSERT INTO rooms (name) VALUES ('lobby'), ('orders'), ('support');

CREATE FUNCTION add_message() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  UPDATE rooms SET total = total + 1 WHERE name = NEW.room RETURNING total INTO NEW.number;
  PERFORM tidings.publish('chat/rooms/' || NEW.room, to_jsonb(NEW), type => 'message');
  RETURN NEW;
END $$;
CREATE TRIGGER add_message BEFORE INSERT ON messages FOR EACH ROW EXECUTE FUNCTION add_message();

CREATE FUNCTION announce_reading() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  PERFORM tidings.publish('chat/read/' || NEW.reader, to_jsonb(NEW), type => 'read');
  RETURN NULL;
END $$;
CREATE TRIGGER announce_reading AFTER INSERT OR UPDATE ON readings FOR EACH ROW EXECUTE FUNCTION announce_reading();
