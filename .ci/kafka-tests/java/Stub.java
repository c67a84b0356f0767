package logd;

import java.lang.reflect.InvocationHandler;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import net.bytebuddy.ByteBuddy;
import net.bytebuddy.dynamic.scaffold.subclass.ConstructorStrategy;
import net.bytebuddy.implementation.InvocationHandlerAdapter;
import net.bytebuddy.matcher.ElementMatchers;
import org.objenesis.ObjenesisHelper;

/** An instance of one of Kafka's classes that answers a few methods by name. Any other call throws NoSuchMethodError. */
public final class Stub {
    public interface Answer {
        Object call(Object[] arguments) throws Exception;
    }

    private static final Map<Class<?>, Class<?>> SUBCLASSES = new ConcurrentHashMap<>();

    public static <T> T of(Class<T> type, Map<String, Answer> answers) {
        Class<?> subclass = SUBCLASSES.computeIfAbsent(type, t -> new ByteBuddy()
            .subclass(t, ConstructorStrategy.Default.NO_CONSTRUCTORS)
            .defineField("handler", InvocationHandler.class, java.lang.reflect.Modifier.PUBLIC)
            .method(ElementMatchers.isPublic().and(ElementMatchers.not(ElementMatchers.isDeclaredBy(Object.class))))
            .intercept(InvocationHandlerAdapter.toField("handler"))
            .make().load(Stub.class.getClassLoader()).getLoaded());
        Object stub = ObjenesisHelper.newInstance(subclass);
        InvocationHandler handler = (self, method, arguments) -> {
            String name = type.getSimpleName() + "." + method.getName();
            if (method.getName().equals("toString")) return name;
            if (method.getName().equals("hashCode")) return System.identityHashCode(self);
            Answer answer = answers.get(method.getName());
            if (answer == null) throw new NoSuchMethodError("broker internals: " + name);
            return answer.call(arguments);
        };
        try {
            subclass.getField("handler").set(stub, handler);
        } catch (ReflectiveOperationException e) {
            throw new IllegalStateException(e);
        }
        return type.cast(stub);
    }
}
