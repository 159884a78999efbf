import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.util.*;
import org.apache.avro.*;
import org.apache.avro.Schema.Field;
import org.apache.avro.Schema.Type;
import org.apache.avro.generic.*;
import org.apache.avro.io.*;

/**
 * Generates random pairs of Avro schemas and resolves one value with each. Arguments: first seed, number of pairs.
 *
 * Each line has five columns: seed, writer's schema, reader's schema, payload, and either the value that Java read,
 * encoded with the reader's schema, or "!" if Java failed. Bytes are in base64.
 *
 * Two documented differences are not generated. Every record keeps a required field of its own, because Java
 * otherwise reads a union branch as a record with another name. Enums and fixed types are renamed only with an alias.
 */
public class AvroPairs {
    static final Type[] PRIMITIVES = {
        Type.NULL, Type.BOOLEAN, Type.INT, Type.LONG, Type.FLOAT, Type.DOUBLE, Type.BYTES, Type.STRING};
    final Random random;
    final List<Schema> defined = new ArrayList<>();
    final Map<String, Schema> evolved = new HashMap<>();
    int names;

    AvroPairs(long seed) { random = new Random(new SplittableRandom(seed).nextLong()); }
    boolean chance(int percent) { return random.nextInt(100) < percent; }
    <T> T pick(List<T> list) { return list.get(random.nextInt(list.size())); }
    Schema primitive() { return Schema.create(pick(List.of(PRIMITIVES))); }
    String namespace() { return pick(List.of("a", "a", "b.c")); }
    Schema define(Schema schema) { defined.add(schema); return schema; }

    Schema schema(int depth) {
        return switch (random.nextInt(depth == 0 ? 8 : 16)) {
            case 4 -> define(Schema.createEnum("E" + names++, null, namespace(), List.of("A" + names, "B" + names, "C" + names)));
            case 5 -> define(Schema.createFixed("F" + names++, null, namespace(), names));
            case 6 -> defined.isEmpty() ? primitive() : pick(defined);
            case 7 -> LogicalTypes.timestampMillis().addToSchema(Schema.create(Type.LONG));
            case 8 -> Schema.createArray(schema(depth - 1));
            case 9 -> Schema.createMap(schema(depth - 1));
            case 10, 11, 12 -> union(List.of(schema(depth - 1), schema(depth - 1), schema(depth - 1)));
            case 13, 14, 15 -> record(depth);
            default -> primitive();
        };
    }

    Schema record(int depth) {
        Schema record = Schema.createRecord("R" + names++, null, namespace(), false);
        List<Field> fields = new ArrayList<>(List.of(new Field("own" + names, Schema.create(Type.INT))));
        for (int i = random.nextInt(4); i >= 0; i--) fields.add(new Field("f" + names++, schema(depth - 1)));
        if (chance(10)) fields.add(new Field("next", Schema.createUnion(Schema.create(Type.NULL), record)));
        record.setFields(fields);
        return define(record);
    }

    Schema union(List<Schema> candidates) {
        Map<String, Schema> distinct = new LinkedHashMap<>();
        for (Schema candidate : candidates)
            for (Schema branch : candidate.isUnion() ? candidate.getTypes() : List.of(candidate))
                distinct.putIfAbsent(branch.getFullName(), branch);
        List<Schema> branches = new ArrayList<>(distinct.values());
        Collections.shuffle(branches, random);
        return Schema.createUnion(branches);
    }

    Schema evolve(Schema writer) {
        if (chance(4)) return primitive();
        if (chance(10)) return union(List.of(evolve(writer), primitive(), primitive()));
        return switch (writer.getType()) {
            case INT -> Schema.create(pick(List.of(Type.INT, Type.LONG, Type.FLOAT, Type.DOUBLE)));
            case LONG -> Schema.create(pick(List.of(Type.LONG, Type.FLOAT, Type.DOUBLE)));
            case FLOAT -> Schema.create(pick(List.of(Type.FLOAT, Type.DOUBLE)));
            case STRING, BYTES -> Schema.create(pick(List.of(Type.STRING, Type.BYTES)));
            case ARRAY -> Schema.createArray(evolve(writer.getElementType()));
            case MAP -> Schema.createMap(evolve(writer.getValueType()));
            case UNION -> chance(10) ? evolve(pick(writer.getTypes()))
                : union(writer.getTypes().stream().map(this::evolve).toList());
            case RECORD, ENUM, FIXED -> evolveNamed(writer);
            default -> writer;
        };
    }

    Schema evolveNamed(Schema writer) {
        if (evolved.containsKey(writer.getName())) return evolved.get(writer.getName());
        boolean renamed = chance(20);
        String name = renamed ? "N" + names++ : writer.getName(), space = renamed ? namespace() : writer.getNamespace();
        Schema reader = Schema.createRecord(name, null, space, false);
        if (writer.getType() == Type.FIXED) reader = Schema.createFixed(name, null, space, chance(5) ? 0 : writer.getFixedSize());
        if (writer.getType() == Type.ENUM) {
            List<String> symbols = new ArrayList<>(writer.getEnumSymbols());
            symbols.add("Z");
            Collections.shuffle(symbols, random);
            if (chance(50)) symbols.remove(0);
            reader = Schema.createEnum(name, null, space, symbols, chance(50) ? pick(symbols) : null);
        }
        if (renamed) reader.addAlias(writer.getName(), writer.getNamespace());
        evolved.put(writer.getName(), reader);
        if (writer.getType() == Type.RECORD) reader.setFields(evolveFields(writer));
        return reader;
    }

    List<Field> evolveFields(Schema writer) {
        List<Field> fields = new ArrayList<>();
        for (Field old : writer.getFields()) {
            if (old.pos() > 0 && chance(15)) continue;
            boolean renamed = chance(20);
            Field field = new Field(renamed ? "g" + names++ : old.name(), old.pos() == 0 ? old.schema() : evolve(old.schema()));
            if (renamed) field.addAlias(old.name());
            fields.add(field);
        }
        while (chance(35)) {
            defined.clear();
            Schema added = schema(2);
            fields.add(new Field("h" + names++, added, null, chance(93) ? defaultOf(added) : null));
        }
        if (chance(50)) Collections.shuffle(fields, random);
        return fields;
    }

    Object defaultOf(Schema schema) {
        return switch (schema.getType()) {
            case NULL -> JsonProperties.NULL_VALUE;
            case FLOAT, DOUBLE -> random.nextInt(1000) / 10.0;
            case BYTES -> "\u00ff\u0000a";
            case FIXED -> "\u00e9".repeat(schema.getFixedSize());
            case ENUM -> pick(schema.getEnumSymbols());
            case ARRAY -> chance(50) ? List.of() : List.of(defaultOf(schema.getElementType()));
            case MAP -> Map.of("k", defaultOf(schema.getValueType()));
            case UNION -> defaultOf(schema.getTypes().get(0));
            case RECORD -> {
                Map<String, Object> fields = new LinkedHashMap<>();
                for (Field field : schema.getFields()) fields.put(field.name(), defaultOf(field.schema()));
                yield fields;
            }
            default -> value(schema);
        };
    }

    Object value(Schema schema) {
        switch (schema.getType()) {
            case BOOLEAN: return random.nextBoolean();
            case INT: return random.nextInt() >> random.nextInt(32);
            case LONG: return random.nextLong() >> random.nextInt(64);
            case FLOAT: return (float) random.nextGaussian();
            case DOUBLE: return random.nextGaussian();
            case STRING: return pick(List.of("", "tea", "Zo\u00eb"));
            case BYTES: return ByteBuffer.wrap(new byte[] {0, (byte) random.nextInt(128)});
            case ENUM: return new GenericData.EnumSymbol(schema, pick(schema.getEnumSymbols()));
            case UNION: return value(pick(schema.getTypes()));
            case FIXED:
                byte[] bytes = new byte[schema.getFixedSize()];
                random.nextBytes(bytes);
                return new GenericData.Fixed(schema, bytes);
            case ARRAY:
                List<Object> items = new ArrayList<>();
                while (chance(60)) items.add(value(schema.getElementType()));
                return items;
            case MAP:
                Map<String, Object> entries = new LinkedHashMap<>();
                while (chance(60)) entries.put("k" + entries.size(), value(schema.getValueType()));
                return entries;
            case RECORD:
                GenericRecord record = new GenericData.Record(schema);
                for (Field field : schema.getFields()) record.put(field.pos(), value(field.schema()));
                return record;
            default: return null;
        }
    }

    static byte[] encode(Schema schema, Object value, boolean blocks) throws Exception {
        var out = new ByteArrayOutputStream();
        var factory = new EncoderFactory().configureBlockSize(64);
        Encoder encoder = blocks ? factory.blockingBinaryEncoder(out, null) : factory.binaryEncoder(out, null);
        new GenericDatumWriter<>(schema).write(value, encoder);
        encoder.flush();
        return out.toByteArray();
    }

    String line() throws Exception {
        Schema writer = chance(80) ? record(3) : schema(3), reader = evolve(writer);
        byte[] payload = encode(writer, value(writer), chance(30));
        var base64 = Base64.getEncoder();
        String line = writer + "\t" + reader + "\t" + base64.encodeToString(payload) + "\t";
        // Java checks the remaining length against the reader's item size, which rejects valid promoted arrays.
        byte[] padded = Arrays.copyOf(payload, payload.length + 20_000);
        Object read;
        try {
            // The fast reader does not call newMap, which keeps the order of entries comparable.
            read = new GenericDatumReader<Object>(writer, reader, new GenericData().setFastReaderEnabled(false)) {
                @Override protected Object newMap(Object old, int size) { return new LinkedHashMap<>(); }
            }.read(null, DecoderFactory.get().binaryDecoder(padded, null));
        } catch (AvroTypeException e) {
            return line + "!";
        }
        return line + base64.encodeToString(encode(reader, read, false));
    }

    public static void main(String[] args) throws Exception {
        long first = Long.parseLong(args[0]);
        for (long seed = first; seed < first + Long.parseLong(args[1]); seed++)
            System.out.write((seed + "\t" + new AvroPairs(seed).line() + "\n").getBytes("UTF-8"));
        System.out.flush();
    }
}
